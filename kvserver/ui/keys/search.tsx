import { useEffect, useRef, useState } from "preact/hooks";
import { isVisible } from "../focus.js";
import { linkTo } from "../route.js";
import { encodeKey } from "./base64.js";
import { focusList, stopAwaitingList } from "./listPlace.js";

/** Registers `/` as a global shortcut that focuses the search field. */
export function useSearchKey(): void {
  useEffect(() => {
    const search = (event: KeyboardEvent): void => {
      if (event.key !== "/" || event.target instanceof HTMLInputElement) return;
      event.preventDefault();
      const field = document.querySelector<HTMLInputElement>("input[type=search]");
      if (field !== null && isVisible(field)) {
        field.select();
        field.scrollIntoView({ block: "center" });
      } else location.hash = "#keys?search";
    };
    addEventListener("keydown", search);
    return () => removeEventListener("keydown", search);
  }, []);
}

interface SearchProps {
  /** The currently listed prefix, which also changes through navigation. */
  readonly shown: string;
  /** True if the shortcut has led here. */
  readonly isRequested: boolean;
}

export function Search({ shown, isRequested }: SearchProps) {
  const field = useRef<HTMLInputElement>(null);
  const [text, setText] = useState(shown);
  useEffect(() => {
    if (isRequested) field.current!.focus();
  }, [isRequested]);
  useEffect(() => {
    // The list may lag behind the typing, but the URL doesn't.
    if (location.hash !== linkToPrefix(field.current!.value)) setText(shown);
  }, [shown]);
  const search = (typed: string): void => {
    setText(typed);
    stopAwaitingList();
    location.replace(linkToPrefix(typed));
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

function linkToPrefix(text: string): string {
  return linkTo("keys", { prefix: encodeKey(text) });
}

function enterList(event: KeyboardEvent): void {
  if (event.isComposing || !["ArrowDown", "Enter"].includes(event.key)) return;
  event.preventDefault();
  focusList();
}
