import { once } from "node:events";
import { createServer, type AddressInfo, type Socket } from "node:net";
import {
  ClusterDescriptor,
  KeyValueDescriptor,
  MaintenanceDescriptor,
  type OpenSessionRequest,
  kvServerRpcDescriptor,
  RPC,
  type mprpc,
} from "../../proto/index.js";
import {
  Outcome,
  type ReadRequest,
  type WriteBatchRequest,
  type WriteRequest,
} from "../../proto/keyValue.js";
import { readMethod, writeBatchMethod, writeMethod } from "../../proto/keyValueCodecs.js";
import { RpcProvider, type RpcProviderOptions } from "../../rpc/rpcProvider.js";
import { withMethods, type RpcService } from "../../rpc/service.js";
import { raftKVRpcProctoc as kv } from "./kvServerRpc.js";
import type { StoreModel } from "./storeModel.js";

/** Tracks the leader among fake servers that share one state. */
interface Leadership {
  leader: number;
  hints: boolean;
}

/** The services that a Clerk calls on one node. */
function createServices(id: number, model: StoreModel, leadership: Leadership): RpcService[] {
  const respond = (method: string, request: unknown): object => {
    const { leader, hints } = leadership;
    const hint = hints ? leader + 1 : 0;
    if (method === "Status") return getStatus(id, model, leader);
    if (method === "ListMembers") return {};
    // Each service encodes only its own fields.
    const wrongLeader = { Err: Buffer.from("ErrWrongLeader"), outcome: Outcome.wrongLeader };
    if (leader !== id) return { ...wrongLeader, LeaderHint: hint, leader: hint };
    if (method === "Write") return model.write(request as WriteRequest);
    if (method === "WriteBatch") return model.writeBatch(request as WriteBatchRequest);
    if (method === "Read") return model.read(request as ReadRequest);
    if (method === "Get") return get(model, request as kv.GetArgs);
    if (method !== "OpenSession") throw new Error(`unexpected call to ${method}`);
    model.sessions.open((request as OpenSessionRequest).client_id);
    return {};
  };
  const keyValue = withMethods(KeyValueDescriptor, [writeMethod, writeBatchMethod, readMethod]);
  return [kvServerRpcDescriptor, keyValue, MaintenanceDescriptor, ClusterDescriptor].map(
    (descriptor) => ({
      descriptor,
      callMethod: ({ name }, _controller, request, done) => done(respond(name, request)),
    }),
  );
}

function getStatus(
  id: number,
  model: StoreModel,
  leader: number,
): mprpc.maintenance.v1.StatusReply.$Properties {
  return {
    nodeId: id,
    role: id === leader ? "leader" : "follower",
    term: 7,
    leaderId: leader < 0 ? null : leader,
    keys: model.store.size,
    clusterVersion: 2,
    knownVersion: 2,
    insecure: true,
    peers: [{ nodeId: 5, state: "probe" }],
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
  // A given service replaces the model's own.
  const own = createServices(id, model, leadership).filter(
    ({ descriptor }) => !services.some((it) => it.descriptor.name === descriptor.name),
  );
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
  readonly #sockets = new Set<Socket>();
  readonly #model: StoreModel;
  readonly #server = createServer((socket) => {
    this.#sockets.add(socket);
    socket.on("error", () => {});
    socket.on("data", (chunk) => this.#respond(socket, chunk));
  });

  constructor(model: StoreModel) {
    this.#model = model;
  }

  /** Returns the port. */
  async listen(): Promise<number> {
    await once(this.#server.listen(0, "127.0.0.1"), "listening");
    return (this.#server.address() as AddressInfo).port;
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
