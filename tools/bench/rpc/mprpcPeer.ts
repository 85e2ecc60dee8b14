import { MprpcChannel, RpcProvider } from "../../../rpc/index.js";
import { failed } from "../support/load.js";
import type { EchoMessage } from "./gen/messages.js";
import { echo, echo_Stub } from "./gen/services.js";
import type { Caller, Peer } from "./peer.js";

/** Echo service with the default deadlines, limits and status handling. */
class EchoService extends echo {
  override Echo(request: EchoMessage): EchoMessage {
    return request;
  }
}

async function serve(): Promise<number> {
  const provider = new RpcProvider({ onError: failed });
  provider.notifyService(new EchoService());
  return (await provider.run("127.0.0.1", 0)).port;
}

/** Uses the generated stub, which returns a promise per call. */
class StubCaller implements Caller {
  readonly #channel: MprpcChannel;
  readonly #stub: echo_Stub;
  readonly #payload: Uint8Array;
  #sequence = 0;

  constructor(channel: MprpcChannel, payload: Uint8Array) {
    this.#channel = channel;
    this.#stub = new echo_Stub(channel);
    this.#payload = payload;
  }

  call(done: () => void): void {
    const request = { sequence: ++this.#sequence, payload: this.#payload };
    this.#stub.Echo(request).then(done, failed);
  }

  close(): void {
    this.#channel.close();
  }
}

export const mprpcPeer: Peer = {
  serve,
  connect: (port, payload) =>
    Promise.resolve(new StubCaller(new MprpcChannel({ host: "127.0.0.1", port }), payload)),
};
