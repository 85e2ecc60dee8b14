import type { Mutant } from "./mutant.js";

const layer = "http2";
const streams = "rpc/http2/serverStreams.ts";

/** The HTTP/2 server under gRPC. */
export const http2Mutants: readonly Mutant[] = [
  {
    name: "request beyond its window",
    breaks: "a client fills the server's memory with data that the server has not asked for",
    layer,
    file: streams,
    from: "stream.credit -= length;",
    to: "",
  },
  {
    name: "window of the connection ignored",
    breaks: "the server sends more than the client has room for, if it is on several streams",
    layer,
    file: "rpc/http2/sender.ts",
    from: "length <= response.window && length <= this.#window;",
    to: "length <= response.window;",
  },
  {
    name: "lowered window ignored",
    breaks: "the server sends more than the client has room for, if it has changed its mind",
    layer,
    file: streams,
    from: "const growth = window - this.#window;",
    to: "const growth = Math.max(0, window - this.#window);",
  },
  {
    name: "floods are free",
    breaks: "a client keeps the server busy with pings, or with requests that it resets",
    layer,
    file: "rpc/http2/floodGuard.ts",
    from: "now - this.#since < periodMs",
    to: "now - this.#since < 0",
  },
  {
    name: "header list without an end",
    breaks: "a client fills the server's memory with one request that it never completes",
    layer,
    file: "rpc/http2/headerReader.ts",
    from: "if (this.#bytes.length > this.#maxBytes)",
    to: "if (this.#bytes.length > Infinity)",
  },
  {
    name: "repeated header list, changed table",
    breaks: "a request is taken for the one before it, because both have the same bytes",
    layer,
    file: "rpc/http2/hpackDecoder.ts",
    from: "length <= maxRepeatedBytes && this.#table.changes === changes",
    to: "length <= maxRepeatedBytes",
  },
  {
    name: "refused list left unread",
    breaks: "after a request with too many headers, later requests have the wrong ones",
    layer,
    file: "rpc/http2/hpackDecoder.ts",
    from: "while (this.#at < end) {",
    to: "while (this.#at < end && listBytes <= this.#maxListBytes) {",
  },
  {
    name: "frame header cut in two",
    breaks: "a frame is misread when its header arrives in two pieces",
    layer,
    file: "rpc/http2/frameSplitter.ts",
    from: "if (this.#endOfFrame(this.#partial.view(), 0) > this.#partial.length) return taken;",
    to: "",
  },
  {
    name: "gRPC requests without a window",
    breaks: "a client that streams faster than the handler reads fills the server's memory",
    layer,
    file: "rpc/grpc/grpcCall.ts",
    from: "if (this.#queued * 2 > this.#owner.options.streamWindowBytes) return;",
    to: "",
  },
];
