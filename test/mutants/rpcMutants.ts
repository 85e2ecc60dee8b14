import type { Mutant } from "./mutant.js";

const dispatch = "rpc/server/serverDispatch.ts";
const runner = "rpc/server/callRunner.ts";
const layer = "rpc";

/** Calls and streams over one connection. */
export const rpcMutants: readonly Mutant[] = [
  {
    name: "small stream messages cost no credit",
    breaks: "a stream of tiny messages fills the client's memory beyond the credit that it granted",
    layer,
    file: "rpc/streams/streamSender.ts",
    from: "this.#credit -= size + streamMessageOverhead;",
    to: "this.#credit -= size;",
  },
  {
    name: "streamed requests need no credit",
    breaks: "a client can exhaust server memory by streaming requests without credit",
    layer,
    file: "rpc/streams/receiveWindow.ts",
    from: "if (this.#credit <= 0) return -1;",
    to: "",
  },
  {
    name: "overload rejection lacks the flag",
    breaks: "an overloaded server doesn't tell its client that the call was never started",
    layer,
    file: dispatch,
    from: "this.#rejectCall(offered, callId, rejection, rejectedFlag);",
    to: "this.#rejectCall(offered, callId, rejection);",
  },
  {
    name: "expired call still executed",
    breaks: "a call whose deadline passed in the queue is executed after it has failed",
    layer,
    file: runner,
    from: "if (parked.call.abandoned) this.release(parked.call);\n    else this.#start(parked.call, parked.request);",
    to: "this.#start(parked.call, parked.request);",
  },
  {
    name: "late reply goes to the next call",
    breaks: "the late reply to a timed-out call is delivered to a newer call",
    layer,
    file: "rpc/client/callWindow.ts",
    from: "return call?.id === id ? call : null;",
    to: "return call ?? null;",
  },
  {
    name: "deadline without a cancel",
    breaks: "a handler is not canceled when its deadline expires",
    layer,
    file: runner,
    from: "if (!replied) this.#owner.writeStatus(call);\n    this.#cancel(call);",
    to: "if (!replied) this.#owner.writeStatus(call);",
  },
  {
    name: "any certificate identifies a node",
    breaks: "a self-signed certificate with a node's name authenticates as that node",
    layer,
    file: "rpc/tls/tlsDirectory.ts",
    from: "if (identity?.authorized !== true) return [];",
    to: "if (identity === undefined) return [];",
  },
];
