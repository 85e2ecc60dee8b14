/** The way to the current view on the other nodes. No link has a token: each node has its own login. */

import { useContext } from "preact/hooks";
import type { NodeView, Overview } from "../../cluster/admin/apiTypes.js";
import { Words } from "./command.js";
import { knowsCluster, LiveContext } from "./live.js";

const wildcards = ["0.0.0.0", "[::]"];

export function OtherNodes({ overview }: { readonly overview: Overview }) {
  const { isLive } = useContext(LiveContext);
  const { nodes } = overview;
  const self = nodes.find(({ isSelf }) => isSelf);
  const others = nodes
    .filter(({ isSelf }) => !isSelf)
    .sort((a, b) => Number(b.reachable) - Number(a.reachable));
  if (others.length === 0) return <p>The cluster has no other node.</p>;
  return (
    <div>
      {others.some(({ reachable }) => reachable) || overview.staleCause === "removed"
        ? "Open this view on another node:"
        : "If one of the other nodes is running, open this view there:"}
      <ul>
        {others.map((node) => (
          <li key={node.id}>
            {/* The link stays, because the browser may reach a node that its peers can't. */}
            {!node.reachable && knowsCluster(overview) && (
              <>
                <span class="badge critical">
                  {isLive ? "unreachable" : "was unreachable"}
                </span>{" "}
              </>
            )}
            <OtherNode node={node} self={self} />
          </li>
        ))}
      </ul>
    </div>
  );
}

interface OtherNodeProps {
  readonly node: NodeView;
  readonly self: NodeView | undefined;
}

function OtherNode({ node, self }: OtherNodeProps) {
  const url = parseAdminUrl(node);
  const host = getHost(node);
  if (url === null)
    return (
      <>
        Node {node.id} on {host || "an unknown host"} has not reported an admin port. If it has one,
        the node's log names it.
      </>
    );
  const port = getPort(url);
  const isWildcard = wildcards.includes(url.hostname);
  const isLocalOnly = isLoopbackName(url.hostname);
  const linkTo = (address: string) => (
    <a href={`${url.protocol}//${address}/${location.hash}`}>
      Node {node.id} at {address}
    </a>
  );
  if (isOpenedDirectly(self)) {
    if (!isLoopbackName(location.hostname)) {
      if (!isLocalOnly) return linkTo(`${isWildcard ? host : url.hostname}:${port}`);
    } else if (isLoopbackName(host) || (self && host === getHost(self))) {
      // A tunnel that keeps the port number looks like a direct connection.
      return (
        <>
          {linkTo(isWildcard ? `127.0.0.1:${port}` : url.host)}{" "}
          <small>(through a tunnel, forward this port too)</small>
        </>
      );
    }
  }
  // The tunnel to this page may occupy the same port number.
  const localPort = port === getPort(location) ? port + 1 + node.id : port;
  const sshHost = isLoopbackName(host) ? "HOST" : host.replaceAll(/[[\]]/g, "");
  const listenHost = isWildcard ? "127.0.0.1" : url.hostname;
  const forward = `${localPort}:${listenHost}:${port}`;
  const quotedForward = forward.includes("[") ? `"${forward}"` : forward;
  const isKnown = sshHost !== "HOST" && /^\w[\w.:-]*$/.test(sshHost);
  return (
    <>
      Node {node.id} on {isKnown ? host : "its machine (HOST)"} listens on {url.host}. Open a
      tunnel, and then {linkTo(`127.0.0.1:${localPort}`)}:
      <code class="command">
        <Words text={`ssh -L ${quotedForward} ${isKnown ? sshHost : "HOST"}`} />
      </code>
    </>
  );
}

/** False behind a proxy, or behind a tunnel with another port number. */
function isOpenedDirectly(self: NodeView | undefined): boolean {
  const url = self && parseAdminUrl(self);
  return !!url && getPort(url) === getPort(location) && location.pathname === "/";
}

/** Another node has reported the URL, so it is validated before it becomes a link or part of a command. */
function parseAdminUrl({ adminUrl }: NodeView): URL | null {
  const isValid = adminUrl !== null && /^https?:\/\/[\w.:[\]-]+\/$/.test(adminUrl);
  return isValid && URL.canParse(adminUrl) ? new URL(adminUrl) : null;
}

function getHost({ addresses }: NodeView): string {
  return addresses[0]?.replace(/:\d+$/, "") ?? "";
}

function getPort({ port, protocol }: Pick<URL, "port" | "protocol">): number {
  return Number(port) || (protocol === "https:" ? 443 : 80);
}

export function isLoopbackName(host: string): boolean {
  return /^(localhost|127(\.\d+){3}|\[::1\])$/.test(host);
}
