import { noBytes } from "../../lib/bytes.js";
import type {
  Compare,
  KeepAliveReply,
  KvOperation,
  KvReply,
  Range,
  ReadRequest,
} from "../../proto/keyValue.js";
import type { Init } from "../../proto/keyValueCodecs.js";
import { Call, type CallOptions } from "./call.js";
import type { Attempt, ServerNode } from "./serverNode.js";
import { convertReplies, type PlainReply } from "./serverReplies.js";

const none: readonly never[] = [];

/** What a Write does. */
export interface Steps {
  readonly compares?: readonly Init<Compare>[];
  readonly operations: readonly Init<KvOperation>[];
  readonly otherwise?: readonly Init<KvOperation>[];
}

/** The `resultOf` of a call whose result is the reply itself. */
export function wholeReply(reply: KvReply): KvReply {
  return reply;
}

export class WriteCall<Result = never> extends Call<Result> {
  readonly compares: readonly Init<Compare>[];
  readonly operations: readonly Init<KvOperation>[];
  readonly otherwise: readonly Init<KvOperation>[];

  constructor(
    name: string,
    { compares = none, operations, otherwise = none }: Steps,
    resultOf: (reply: KvReply) => Result,
    options: CallOptions | undefined,
  ) {
    super(name, sizeOf(compares) + sizeOf(operations) + sizeOf(otherwise), resultOf, options);
    this.compares = compares;
    this.operations = operations;
    this.otherwise = otherwise;
  }

  override get isWrite(): boolean {
    return true;
  }

  /** Makes a new request each time: one that was sent must not change, and `firstUnfinished` does. */
  override send(node: ServerNode, timeoutMs: number): Attempt {
    const { requestId, compares, operations, otherwise } = this;
    const { clientId, firstUnfinished } = this.session!;
    const request = { clientId, requestId, firstUnfinished, compares, operations, otherwise };
    return node.write(request, timeoutMs, this.done!);
  }
}

export class ReadCall<Result = never> extends Call<Result> {
  readonly request: Init<ReadRequest>;

  constructor(
    name: string,
    request: Init<ReadRequest>,
    resultOf: (reply: KvReply) => Result,
    options: CallOptions | undefined,
  ) {
    const { reads = none, anyNode = false } = request;
    super(name, sizeOf(reads), resultOf, options, anyNode);
    this.request = request;
  }

  override get isWrite(): boolean {
    return false;
  }

  override send(node: ServerNode, timeoutMs: number): Attempt {
    return node.read(this.request, timeoutMs, this.done!);
  }
}

/** Reads the newest value of a key. `kvServerRpc` does this with less work than the service `KeyValue`. */
export class GetCall<Result = never> extends Call<Result> {
  readonly key: Uint8Array;

  constructor(
    key: Uint8Array,
    resultOf: (reply: PlainReply) => Result,
    options: CallOptions | undefined,
  ) {
    super("get", key.length, resultOf, options);
    this.key = key;
  }

  override get isWrite(): boolean {
    return false;
  }

  override send(node: ServerNode, timeoutMs: number): Attempt {
    const request = { Key: this.key, ClientId: noBytes, RequestId: 0 };
    return node.get(request, timeoutMs, convertReplies(this.done!));
  }
}

/** Renews leases at the leader. Its result: for how long each lease will certainly live, 0 if it has ended. */
export class KeepAliveCall extends Call<readonly number[]> {
  readonly leases: readonly Uint8Array[];
  readonly #look: boolean;

  /** @param look only asks how long the leases will live. */
  constructor(leases: readonly Uint8Array[], options: CallOptions | undefined, look = false) {
    super("keep-alive", 0, (reply: KeepAliveReply) => reply.ttlMs, options);
    this.leases = leases;
    this.#look = look;
  }

  override get isWrite(): boolean {
    return false;
  }

  override get isUrgent(): boolean {
    return true;
  }

  override send(node: ServerNode, timeoutMs: number): Attempt {
    return node.keepAlive({ leases: this.leases, look: this.#look }, timeoutMs, this.done!);
  }
}

export class OpenSessionCall extends Call<void> {
  clientId: Uint8Array;

  constructor(clientId: Uint8Array) {
    super("OpenSession", clientId.length, () => {}, undefined);
    this.clientId = clientId;
  }

  override get isWrite(): boolean {
    return false;
  }

  override send(node: ServerNode, timeoutMs: number): Attempt {
    return node.openSession(this.clientId, timeoutMs, convertReplies(this.done!));
  }
}

/** The bytes of all keys and values. */
function sizeOf(steps: readonly Init<Range & { value: Uint8Array }>[]): number {
  let bytes = 0;
  for (const { key, end, value } of steps)
    bytes += (key?.length ?? 0) + (end?.length ?? 0) + (value?.length ?? 0);
  return bytes;
}
