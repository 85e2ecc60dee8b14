import { UserPrincipal } from "../../../kvserver/state/users/clients.js";
import { Err, readErr } from "../../../proto/err.js";
import { kvServerRpcMethods } from "../../../proto/index.js";
import { OperationKind } from "../../../proto/keyValue.js";
import { createOperation } from "../../../proto/writeRequestCodec.js";
import type { CallOrigin } from "../../../rpc/mprpcController.js";
import type { MethodDescriptor } from "../../../rpc/service.js";
import { sharedId } from "../../kvserver/cpp/v1Process.js";
import type { HistoryRecorder } from "../../support/linearizability/index.js";
import type { Prng } from "../../support/prng.js";
import { ordinaryUser } from "./accessWork.js";
import { encoded, type Respond } from "./simChannel.js";
import type { ServerContext, SimServer } from "./simServer.js";

const maxAttempts = 4;
const timeoutsMs = [20, 200, 800];
const reconnectChance = 0.1;
const duplicateChance = 0.2;
const maxDuplicateDelayMs = 2_000;
const restartChance = 0.2;

interface Connection {
  readonly server: SimServer;
  /** A connection does not survive a restart of its server. */
  readonly starts: number;
  readonly origin: CallOrigin;
}

/**
 * A protocol v1 client that times out, reconnects and sends late duplicates. With a unique ClientId, all attempts of a
 * write count as one operation. As a stock clerk, each attempt counts as an operation, and the process restarts now and
 * then, which reuses its RequestIds.
 */
export class V1Client {
  readonly counts = { completed: 0, timeouts: 0, duplicates: 0 };
  readonly #name: string;
  readonly #endpoint: number;
  readonly #isStock: boolean;
  readonly #context: ServerContext;
  readonly #recorder: HistoryRecorder;
  readonly #prng: Prng;
  #connection: Connection | undefined;
  #requestId = 0;
  #values = 0;
  #isStopped = false;

  constructor(endpoint: number, context: ServerContext, recorder: HistoryRecorder, prng: Prng) {
    this.#isStock = endpoint % 2 === 0;
    this.#name = `${this.#isStock ? "stock" : "unique"}${endpoint}`;
    this.#endpoint = endpoint;
    this.#context = context;
    this.#recorder = recorder;
    this.#prng = prng;
  }

  start(): void {
    this.#run().catch(this.#context.failed);
  }

  stop(): void {
    this.#isStopped = true;
  }

  async #run(): Promise<void> {
    const { clock, tuning } = this.#context;
    const prng = this.#prng;
    while (!this.#isStopped) {
      const restarts = this.#isStock && prng.chance(restartChance);
      if (restarts || prng.chance(reconnectChance)) this.#disconnect();
      this.#requestId = restarts ? 1 : this.#requestId + 1;
      const key = Buffer.from(`k${prng.int(1, tuning.client.keys)}`);
      await (prng.chance(0.5) ? this.#get(key) : this.#write(key));
      const thinkMs = prng.between(0, tuning.client.maxThinkMs);
      await new Promise<void>((resolve) => clock.after(thinkMs, resolve));
    }
  }

  get #ids() {
    const ClientId = this.#isStock ? sharedId : Buffer.from(this.#name);
    return { ClientId, RequestId: this.#requestId };
  }

  async #get(key: Uint8Array): Promise<void> {
    const handle = this.#recorder.begin({ client: this.#name, kind: "get", key });
    const reply = await this.#call(kvServerRpcMethods.Get, { ...this.#ids, Key: key });
    const err = reply && readErr(reply.Err);
    if (err === Err.ok) return handle.ok(reply!.Value);
    if (err === Err.noKey) return handle.ok(undefined);
    handle.failed();
    this.#disconnect();
  }

  async #write(key: Uint8Array): Promise<void> {
    const kind = this.#prng.pick(["put", "append"] as const);
    const value = Buffer.from(`${this.#name}.${++this.#values};`);
    const Op = Buffer.from(kind === "put" ? "Put" : "Append");
    const request = { ...this.#ids, Op, Key: key, Value: value };
    const begin = () => {
      const operations = [{ ...createOperation(OperationKind[kind]), key, value }];
      // The reply has no revision, so the checker of transactions must infer when the write took effect.
      this.#context.calls.beginWrite(this.#name, { compares: [], operations, otherwise: [] });
      return this.#recorder.begin({ client: this.#name, kind, key, value });
    };
    let handle = begin();
    for (let attempt = 1; ; attempt++) {
      const reply = await this.#call(kvServerRpcMethods.PutAppend, request);
      if (reply !== undefined && readErr(reply.Err) === Err.ok) break;
      this.#disconnect();
      if (attempt === maxAttempts || this.#isStopped) return handle.unknown();
      if (this.#isStock) {
        handle.unknown();
        handle = begin();
      }
    }
    handle.ok();
    this.counts.completed++;
    if (this.#isStock || !this.#prng.chance(duplicateChance)) return;
    this.#context.clock.after(this.#prng.between(0, maxDuplicateDelayMs), () => {
      this.counts.duplicates++;
      void this.#call(kvServerRpcMethods.PutAppend, request, this.#connect());
    });
  }

  /** Resolves to undefined after a timeout or a reset. */
  #call<Req, Res>(
    method: MethodDescriptor<Req, Res>,
    request: Req,
    connection = (this.#connection ??= this.#connect()),
  ): Promise<Res | undefined> {
    const { clock, network, trace } = this.#context;
    const { server, starts, origin } = connection;
    const bytes = encoded(method.request, request);
    trace.add(clock.now, this.#name, method.name, server.id);
    return new Promise((resolve) => {
      const cancelTimeout = clock.after(this.#prng.pick(timeoutsMs), () => {
        this.counts.timeouts++;
        resolve(undefined);
      });
      const respond: Respond = (reply) =>
        void network.send(server.id, this.#endpoint, () => {
          cancelTimeout();
          resolve(reply === null ? undefined : method.response.decode(reply));
        });
      network.send(this.#endpoint, server.id, () => {
        if (server.starts === starts)
          server.serve(method, bytes, respond, origin.principal, origin);
      });
    });
  }

  #connect(): Connection {
    const server = this.#prng.pick(this.#context.members());
    const principal = new UserPrincipal(ordinaryUser);
    return { server, starts: server.starts, origin: { protocolVersion: 1, peer: "", principal } };
  }

  /** The server does not notice, so the requests in flight may still be applied. */
  #disconnect(): void {
    this.#connection = undefined;
  }
}
