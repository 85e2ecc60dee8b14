import { createServer, type Server, type Socket } from "node:net";
import { KeyValueDescriptor, kvServerRpc, RPC, raftKVRpcProctoc as kv } from "../../proto/index.js";
import {
  OperationKind,
  Outcome,
  type ReadRequest,
  type WriteRequest,
} from "../../proto/keyValue.js";
import { readMethod, writeMethod, type KvReplyInit } from "../../proto/keyValueCodecs.js";
import { withMethods, type MethodDescriptor, type RpcService } from "../../rpc/api/service.js";
import { RpcProvider, type RpcProviderOptions } from "../../rpc/rpcProvider.js";
import type { ExactlyOnceModel } from "./exactlyOnceModel.js";

/** Tracks the leader among fake servers that share one state. */
interface Leadership {
  leader: number;
  hints: boolean;
}

/** An in-memory `kvServerRpc` service for one node. */
class ModelService extends kvServerRpc {
  readonly #id: number;
  readonly #model: ExactlyOnceModel;
  readonly #leadership: Leadership;

  constructor(id: number, model: ExactlyOnceModel, leadership: Leadership) {
    super();
    this.#id = id;
    this.#model = model;
    this.#leadership = leadership;
  }

  override Get(request: kv.GetArgs): kv.GetReply.$Properties {
    if (!this.#isLeader) return this.#wrongLeader;
    const value = this.#model.data.get(Buffer.from(request.Key).toString());
    if (value === undefined) return { Err: Buffer.from("ErrNoKey") };
    return { Err: Buffer.from("OK"), Value: Buffer.from(value) };
  }

  override OpenSession(request: kv.OpenSessionArgs): kv.OpenSessionReply.$Properties {
    if (!this.#isLeader) return this.#wrongLeader;
    this.#model.open(Buffer.from(request.ClientId).toString("hex"));
    return { Err: Buffer.from("OK") };
  }

  override PutAppend(): never {
    throw new Error("a Clerk with a session uses KeyValue.Write");
  }

  override RaiseVersion(): object {
    return {};
  }

  override Status(): kv.StatusReply.$Properties {
    return {
      NodeId: this.#id,
      Role: this.#isLeader ? "leader" : "follower",
      Term: 7,
      LeaderHint: this.#leadership.leader + 1,
      Keys: this.#model.data.size,
      ClusterVersion: 2,
      KnownVersion: 2,
      Insecure: true,
      Peers: [{ NodeId: 5, State: "probe" }],
    };
  }

  get #isLeader(): boolean {
    return this.#leadership.leader === this.#id;
  }

  get #wrongLeader(): kv.PutAppendReply.$Properties {
    const LeaderHint = this.#leadership.hints ? this.#leadership.leader + 1 : 0;
    return { Err: Buffer.from("ErrWrongLeader"), LeaderHint };
  }
}

/** The KeyValue service of one node. It supports only a single put, append or read. */
class ModelKeyValue implements RpcService {
  readonly descriptor = withMethods(KeyValueDescriptor, [writeMethod, readMethod]);
  readonly #id: number;
  readonly #model: ExactlyOnceModel;
  readonly #leadership: Leadership;

  constructor(id: number, model: ExactlyOnceModel, leadership: Leadership) {
    this.#id = id;
    this.#model = model;
    this.#leadership = leadership;
  }

  callMethod(
    method: MethodDescriptor,
    _controller: unknown,
    request: unknown,
    done: (reply: KvReplyInit) => void,
  ): void {
    const { leader, hints } = this.#leadership;
    if (leader !== this.#id) done({ outcome: Outcome.wrongLeader, leader: hints ? leader + 1 : 0 });
    else if (method.name === "Write") done(this.#write(request as WriteRequest));
    else done(this.#read(request as ReadRequest));
  }

  #write({ clientId, requestId, firstUnfinished, operations }: WriteRequest): KvReplyInit {
    const { kind, key, value } = operations[0]!;
    const err = this.#model.apply({
      Key: key,
      Value: value,
      Op: Buffer.from(kind === OperationKind.append ? "Append" : "Put"),
      ClientId: clientId,
      RequestId: requestId,
      FirstUnfinished: firstUnfinished,
    });
    return { outcome: err === "OK" ? Outcome.ok : Outcome.sessionExpired, revision: 1 };
  }

  #read({ reads }: ReadRequest): KvReplyInit {
    const results = reads.map(({ key }) => {
      const value = this.#model.data.get(Buffer.from(key).toString());
      return {
        entries: value === undefined ? [] : [{ key, value: Buffer.from(value), version: 1 }],
      };
    });
    return { revision: 1, results };
  }
}

export interface ModelServerOptions extends RpcProviderOptions {
  readonly id?: number;
  readonly port?: number;
  /** Shared by the servers that act as one cluster. Default: server 0 is the leader. */
  readonly leadership?: Leadership;
  readonly services?: readonly RpcService[];
}

/** Serves `model` on loopback. `close` resets all connections. */
export async function serveModel(model: ExactlyOnceModel, options: ModelServerOptions = {}) {
  const {
    id = 0,
    port = 0,
    leadership = { leader: 0, hints: true },
    services = [],
    ...rpc
  } = options;
  const provider = new RpcProvider(rpc);
  const own = [ModelService, ModelKeyValue].map((Service) => new Service(id, model, leadership));
  for (const service of [...own, ...services]) provider.notifyService(service);
  return { address: await provider.run("127.0.0.1", port), close: () => provider.close(0) };
}

export type ModelServer = Awaited<ReturnType<typeof serveModel>>;

/**
 * Emulates a C++ node's server: it sends replies without a length prefix, reads one request at a time, and ignores
 * unknown methods.
 */
export class V1Server {
  /** The names of the requested methods. */
  readonly methods: string[] = [];
  readonly writes: kv.PutAppendArgs[] = [];
  readonly port: number;
  readonly #server: Server;
  readonly #sockets = new Set<Socket>();
  readonly #model: ExactlyOnceModel;

  private constructor(server: Server, port: number, model: ExactlyOnceModel) {
    this.#server = server;
    this.port = port;
    this.#model = model;
    server.on("connection", (socket) => {
      this.#sockets.add(socket);
      socket.on("error", () => {});
      socket.on("data", (chunk) => this.#respond(socket, chunk));
    });
  }

  static start(model: ExactlyOnceModel): Promise<V1Server> {
    const server = createServer();
    return new Promise((resolve, reject) => {
      server.listen(0, "127.0.0.1", () => {
        const address = server.address();
        if (address === null || typeof address === "string") return reject(new Error("no port"));
        return resolve(new V1Server(server, address.port, model));
      });
    });
  }

  close(): void {
    this.#server.close();
    for (const socket of this.#sockets) socket.destroy();
  }

  /** Ignores all but the first of several requests that arrive together. */
  #respond(socket: Socket, chunk: Buffer): void {
    const headerBytes = chunk[0]!;
    const header = RPC.RpcHeader.decode(chunk.subarray(1, 1 + headerBytes));
    const args = chunk.subarray(1 + headerBytes, 1 + headerBytes + header.args_size);
    const method = Buffer.from(header.method_name).toString();
    this.methods.push(method);
    if (method === "PutAppend") socket.write(this.#putAppend(kv.PutAppendArgs.decode(args)));
    if (method === "Get") socket.write(this.#get(kv.GetArgs.decode(args)));
  }

  #putAppend(request: kv.PutAppendArgs): Uint8Array {
    this.writes.push(request);
    const Err = Buffer.from(this.#model.apply(request));
    return kv.PutAppendReply.encode({ Err }).finish();
  }

  #get(request: kv.GetArgs): Uint8Array {
    const value = this.#model.data.get(Buffer.from(request.Key).toString());
    const Err = Buffer.from(value === undefined ? "ErrNoKey" : "OK");
    return kv.GetReply.encode({ Err, Value: Buffer.from(value ?? "") }).finish();
  }
}
