/** A child process of the RPC section: either a server, or a client that generates load on request. */

import { measureLoad, type Load } from "../support/load.js";
import { peers } from "./peers.js";

export interface LoadRequest extends Load {
  readonly port: number;
  readonly payloadBytes: number;
}

const [role, name] = process.argv.slice(2);
const peer = peers[name!]!;

async function runLoad(request: LoadRequest): Promise<void> {
  const caller = await peer.connect(request.port, Buffer.alloc(request.payloadBytes, "mprpc"));
  const sample = await measureLoad((done) => caller.call(done), request);
  caller.close();
  process.send!(sample);
}

process.on("message", (request: LoadRequest) => void runLoad(request));
process.send!(role === "server" ? await peer.serve() : "ready");
