import { useEffect, useRef, useState } from "preact/hooks";
import { linkTo } from "../route.js";
import { encodeKey } from "./base64.js";
import { focusList, stopAwaitingList } from "./place.js";

const searchLink = "#keys?search";

/** Registers `/` as a global shortcut that focuses the search field. */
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

/** @param shown the currently listed prefix, which also changes through navigation. */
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
    stopAwaitingList();
    location.replace(linkTo("keys", { prefix: encodeKey(typed) }));
  };
  return (
    <input
      ref={field}
      type="search"
      aria-label="Key prefix"
      value={text}
      placeholder="Search by prefix (press /)"
      autoComplete="off"
      autoCapitalize="off"
      spellcheck={false}
      onKeyDown={enterList}
      onInput={({ currentTarget }) => search(currentTarget.value)}
    />
  );
}

function enterList(event: KeyboardEvent): void {
  if (event.isComposing || !["ArrowDown", "Enter"].includes(event.key)) return;
  event.preventDefault();
  focusList();
}
