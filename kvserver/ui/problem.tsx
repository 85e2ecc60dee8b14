import { asksForLink } from "./api.js";
import { Command } from "./command.js";
import { isLoopbackName } from "./otherNodes.js";

/** Shows why a request has failed. A missing login is no fault, so it gets instructions instead. */
export function Problem({ text }: { readonly text: string }) {
  return asksForLink(text) ? <LoginAdvice /> : <p class="trouble">{text}</p>;
}

export function LoginAdvice() {
  const { protocol, hostname, origin, pathname } = location;
  // The command rejects any other URL.
  if (protocol === "http:" && isLoopbackName(hostname) && /^[\w./-]+$/.test(pathname))
    return (
      <p class="login-advice">
        To log in, open the link that this command prints:
        <Command words={["admin", "link", origin + pathname]} />
      </p>
    );
  return (
    <p class="login-advice">
      To log in, run this command, and append the link's <code>#token=…</code> to this page's URL:
      <Command words={["admin", "link"]} />
    </p>
  );
}
