import type { Mutant } from "./mutant.js";

const layer = "http2";
const streams = "rpc/http2/serverStreams.ts";

/** The HTTP/2 server that carries gRPC. */
export const http2Mutants: readonly Mutant[] = [
  {
    name: "request beyond its window",
    breaks: "a client can exhaust server memory by exceeding the flow-control window",
    layer,
    file: streams,
    from: "stream.credit -= length;",
    to: "",
  },
  {
    name: "incomplete headers not charged",
    breaks: "unauthenticated clients exceed their memory limit with header blocks that never end",
    layer,
    file: "rpc/http2/http2Connection.ts",
    from: "this.#owner.holdHeaders(this.#streams.headerBytes);",
    to: "",
  },
  {
    name: "connection window ignored",
    breaks: "the server exceeds the client's connection window when it sends on several streams",
    layer,
    file: "rpc/http2/sender.ts",
    from: "length <= response.window && length <= this.#window;",
    to: "length <= response.window;",
  },
  {
    name: "lowered window ignored",
    breaks: "the server exceeds a stream window that the client has reduced",
    layer,
    file: streams,
    from: "const growth = window - this.#window;",
    to: "const growth = Math.max(0, window - this.#window);",
  },
  {
    name: "no flood protection",
    breaks: "a client can keep the server busy with PING or rapid-reset floods",
    layer,
    file: streams,
    from: "now - this.#since < periodMs",
    to: "now - this.#since < 0",
  },
  {
    name: "unbounded header list",
    breaks: "a client can exhaust server memory with a header block that it never completes",
    layer,
    file: "rpc/http2/headerReader.ts",
    from: "if (this.#bytes.length > this.#maxBytes)",
    to: "if (this.#bytes.length > Infinity)",
  },
  {
    name: "header cache ignores table changes",
    breaks:
      "an identical header block reuses the cached headers although the HPACK table has changed",
    layer,
    file: "rpc/http2/hpackDecoder.ts",
    from: "length <= maxCachedBlockBytes && this.#table.changes === changes",
    to: "length <= maxCachedBlockBytes",
  },
  {
    name: "rejected header list not decoded",
    breaks: "an oversized header list corrupts the headers of later requests",
    layer,
    file: "rpc/http2/hpackDecoder.ts",
    from: "while (this.#at < end) {",
    to: "while (this.#at < end && listBytes <= this.#maxListBytes) {",
  },
  {
    name: "split frame header",
    breaks: "a frame is misparsed when its header spans two chunks",
    layer,
    file: "rpc/http2/frameSplitter.ts",
    from: "if (this.#endOfFrame(this.#partial.view(), 0) > this.#partial.length) return taken;",
    to: "",
  },
  {
    name: "gRPC requests without a window",
    breaks: "a client that streams faster than the handler reads fills the server's memory",
    layer,
    file: "rpc/http/requestBody.ts",
    from: "return this.#unreadBytes * 2 > this.owner.options.streamWindowBytes;",
    to: "return this.#unreadBytes < 0;",
  },
  {
    name: "headers charged by their wire size",
    breaks: "small requests that refer to a large table entry stall the server",
    layer,
    file: "rpc/http2/headerReader.ts",
    from: "scheduler.spend(Math.floor(this.#decoder.listBytes / bytesPerRequest));",
    to: "",
  },
];
