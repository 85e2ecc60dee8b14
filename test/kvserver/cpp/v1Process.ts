import type { KvServer } from "../../../kvserver/kvServer.js";
import { kvServerRpcMethods } from "../../../proto/index.js";
import { MprpcController, type CallOrigin } from "../../../rpc/mprpcController.js";
import type { MethodDescriptor } from "../../../rpc/service.js";

/** The first ClientId of every stock clerk process. */
export const sharedId = Buffer.from("171463691516816927778469308861804289383");

/** Simulates a process that runs a C++ clerk. It calls servers in-process, and keeps a connection to each. */
export class V1Process {
  /** Returns the server for the next call. */
  getServer: () => KvServer;
  readonly #clientId: Uint8Array;
  requestId = 0;
  readonly #connections = new Map<KvServer, CallOrigin>();
  readonly #running = new Set<MprpcController>();

  constructor(getServer: () => KvServer, clientId: Uint8Array = sharedId) {
    this.getServer = getServer;
    this.#clientId = clientId;
  }

  /** Resolves to the reply's `Err`. */
  append(value: string, key = "log"): Promise<string> {
    this.requestId++;
    return this.retry(value, key);
  }

  /** Resolves to the value, or to the reply's `Err` unless that is "OK". */
  async get(key = "log"): Promise<string> {
    this.requestId++;
    const { Err, Value } = await this.#call(kvServerRpcMethods.Get, { Key: Buffer.from(key) });
    const err = Buffer.from(Err).toString();
    return err === "OK" ? Buffer.from(Value!).toString() : err;
  }

  /** Retries the last request. */
  async retry(value: string, key = "log"): Promise<string> {
    const fields = { Key: Buffer.from(key), Value: Buffer.from(value), Op: Buffer.from("Append") };
    return Buffer.from((await this.#call(kvServerRpcMethods.PutAppend, fields)).Err).toString();
  }

  /** Drops the connections. The next call opens a new one. */
  reconnect(): void {
    // The server cancels in-flight calls when a connection closes.
    for (const controller of this.#running) controller.startCancel();
    this.exit();
  }

  exit(): void {
    for (const connection of this.#connections.values()) connection.onClosed?.();
    this.#connections.clear();
  }

  #call(
    method: MethodDescriptor,
    fields: object,
  ): Promise<{ Err: Uint8Array; Value?: Uint8Array }> {
    const server = this.getServer();
    const controller = new MprpcController();
    controller.origin = this.#connections.get(server) ?? { protocolVersion: 1, peer: "test" };
    this.#connections.set(server, controller.origin);
    this.#running.add(controller);
    const request = { ...fields, ClientId: this.#clientId, RequestId: this.requestId };
    return new Promise((resolve) =>
      server.kvServerRpc.callMethod(method, controller, request, (response) => {
        this.#running.delete(controller);
        resolve((response ?? { Err: Buffer.from("connection reset") }) as never);
      }),
    );
  }
}
