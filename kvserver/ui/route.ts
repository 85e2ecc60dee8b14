/** Hash-based routing: the URL fragment selects the view, so links can be shared. */

import { useLayoutEffect, useState } from "preact/hooks";

export interface Route {
  readonly view: string;
  readonly parameters: URLSearchParams;
}

function currentRoute(): Route {
  const [view = "", parameters] = location.hash.slice(1).split("?");
  return { view, parameters: new URLSearchParams(parameters) };
}

export function useRoute(): Route {
  const [route, setRoute] = useState(currentRoute);
  // A plain effect runs after the first paint, and would miss a navigation before it.
  useLayoutEffect(() => {
    const follow = (): void => setRoute(currentRoute());
    addEventListener("hashchange", follow);
    return () => removeEventListener("hashchange", follow);
  }, []);
  return route;
}

/** Builds a link to a view, omitting empty and null parameters. */
export function linkTo(view: string, parameters: Readonly<Record<string, string | null>>): string {
  const present = Object.entries(parameters).filter(
    (entry): entry is [string, string] => !!entry[1],
  );
  return present.length === 0 ? `#${view}` : `#${view}?${new URLSearchParams(present)}`;
}
