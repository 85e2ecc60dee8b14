import { createServer, type Server, type Socket } from "node:net";
import { KeyValueDescriptor, kvServerRpc, RPC, raftKVRpcProctoc as kv } from "../../proto/index.js";
import { Outcome, type ReadRequest, type WriteRequest } from "../../proto/keyValue.js";
import { readMethod, writeMethod } from "../../proto/keyValueCodecs.js";
import { withMethods, type RpcService } from "../../rpc/api/service.js";
import { RpcProvider, type RpcProviderOptions } from "../../rpc/rpcProvider.js";
import type { StoreModel } from "./storeModel.js";

/** Tracks the leader among fake servers that share one state. */
interface Leadership {
  leader: number;
  hints: boolean;
}

/** An in-memory `kvServerRpc` service for one node. */
class ModelService extends kvServerRpc {
  readonly #id: number;
  readonly #model: StoreModel;
  readonly #leadership: Leadership;

  constructor(id: number, model: StoreModel, leadership: Leadership) {
    super();
    this.#id = id;
    this.#model = model;
    this.#leadership = leadership;
  }

  override Get(request: kv.GetArgs): kv.GetReply.$Properties {
    if (!this.#isLeader) return this.#wrongLeader;
    return get(this.#model, request);
  }

  override OpenSession(request: kv.OpenSessionArgs): kv.OpenSessionReply.$Properties {
    if (!this.#isLeader) return this.#wrongLeader;
    this.#model.sessions.open(request.ClientId);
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
      Keys: this.#model.store.size,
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

/** The writes and reads of one node's KeyValue service. */
function createKeyValue(id: number, model: StoreModel, leadership: Leadership): RpcService {
  return {
    descriptor: withMethods(KeyValueDescriptor, [writeMethod, readMethod]),
    callMethod({ name }, _controller, request, done) {
      const { leader, hints } = leadership;
      if (leader !== id) done({ outcome: Outcome.wrongLeader, leader: hints ? leader + 1 : 0 });
      else if (name === "Write") done(model.write(request as WriteRequest));
      else done(model.read(request as ReadRequest));
    },
  };
}

function get(model: StoreModel, { Key }: kv.GetArgs): kv.GetReply.$Properties {
  const Value = model.store.get(Key);
  return Value === undefined ? { Err: Buffer.from("ErrNoKey") } : { Err: Buffer.from("OK"), Value };
}

export interface ModelServerOptions extends RpcProviderOptions {
  readonly id?: number;
  readonly port?: number;
  /** Shared by the servers that act as one cluster. Default: server 0 is the leader. */
  readonly leadership?: Leadership;
  readonly services?: readonly RpcService[];
}

/** Serves `model` on loopback. `close` resets all connections. */
export async function serveModel(model: StoreModel, options: ModelServerOptions = {}) {
  const {
    id = 0,
    port = 0,
    leadership = { leader: 0, hints: true },
    services = [],
    ...rpc
  } = options;
  const provider = new RpcProvider(rpc);
  const own = [new ModelService(id, model, leadership), createKeyValue(id, model, leadership)];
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
  readonly #model: StoreModel;

  private constructor(server: Server, port: number, model: StoreModel) {
    this.#server = server;
    this.port = port;
    this.#model = model;
    server.on("connection", (socket) => {
      this.#sockets.add(socket);
      socket.on("error", () => {});
      socket.on("data", (chunk) => this.#respond(socket, chunk));
    });
  }

  static start(model: StoreModel): Promise<V1Server> {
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
    if (method === "Get")
      socket.write(kv.GetReply.encode(get(this.#model, kv.GetArgs.decode(args))).finish());
  }

  #putAppend(request: kv.PutAppendArgs): Uint8Array {
    this.writes.push(request);
    this.#model.putAppend(request);
    return kv.PutAppendReply.encode({ Err: Buffer.from("OK") }).finish();
  }
}
