import { useEffect, useRef, useState } from "preact/hooks";
import { linkTo } from "../route.js";
import { base64Of } from "./base64.js";

const searchLink = "#keys?search";

/** The key `/` goes to the search field, from every view. */
export function useSearchKey(): void {
  useEffect(() => {
    const search = (event: KeyboardEvent): void => {
      if (event.key !== "/" || event.target instanceof HTMLInputElement) return;
      event.preventDefault();
      const field = document.querySelector<HTMLInputElement>("input[type=search]");
      if (field === null) location.hash = searchLink;
      else field.select();
    };
    addEventListener("keydown", search);
    return () => removeEventListener("keydown", search);
  }, []);
}

/** @param shown The prefix of the list, which a link may have chosen. */
export function Search({ shown }: { readonly shown: string }) {
  const field = useRef<HTMLInputElement>(null);
  const [text, setText] = useState(shown);
  useEffect(() => {
    if (location.hash === searchLink) field.current?.focus();
  }, []);
  useEffect(() => {
    if (document.activeElement !== field.current) setText(shown);
  }, [shown]);
  const search = (typed: string): void => {
    setText(typed);
    location.replace(linkTo("keys", { prefix: base64Of(typed) }));
  };
  return (
    <label>
      Keys that start with
      <input
        ref={field}
        type="search"
        value={text}
        placeholder="press / to type here"
        autoComplete="off"
        autoCapitalize="off"
        spellcheck={false}
        onInput={({ currentTarget }) => search(currentTarget.value)}
      />
    </label>
  );
}
