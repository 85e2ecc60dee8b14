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
import { none } from "../../proto/keyValueParts.js";

/** The conditions and operations of a Write request. */
export interface Steps {
  readonly compares?: readonly Init<Compare>[];
  readonly operations: readonly Init<KvOperation>[];
  readonly otherwise?: readonly Init<KvOperation>[];
}

/** Identity conversion, for calls whose result is the raw reply. */
export function rawReply(reply: KvReply): KvReply {
  return reply;
}

export class WriteCall<Result = never> extends Call<Result> {
  readonly compares: readonly Init<Compare>[];
  readonly operations: readonly Init<KvOperation>[];
  readonly otherwise: readonly Init<KvOperation>[];

  constructor(
    name: string,
    { compares = none, operations, otherwise = none }: Steps,
    toResult: (reply: KvReply) => Result,
    options: CallOptions | undefined,
  ) {
    super(
      name,
      countBytes(compares) + countBytes(operations) + countBytes(otherwise),
      toResult,
      options,
    );
    this.compares = compares;
    this.operations = operations;
    this.otherwise = otherwise;
  }

  override get isWrite(): boolean {
    return true;
  }

  /** Builds a new request per attempt, because `firstUnfinished` advances and a sent request must not be mutated. */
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
    toResult: (reply: KvReply) => Result,
    options: CallOptions | undefined,
  ) {
    const { reads = none, anyNode = false } = request;
    super(name, countBytes(reads), toResult, options, anyNode);
    this.request = request;
  }

  override send(node: ServerNode, timeoutMs: number): Attempt {
    return node.read(this.request, timeoutMs, this.done!);
  }
}

/** Reads a key's latest value from the leader: the only read that a C++ node can serve. */
export class GetCall<Result = never> extends ReadCall<Result> {
  readonly key: Uint8Array;

  constructor(
    key: Uint8Array,
    toResult: (reply: KvReply) => Result,
    options: CallOptions | undefined,
  ) {
    super("get", { reads: [{ key }], valuesOnly: true }, toResult, options);
    this.key = key;
  }
}

/** Renews leases on the leader. Resolves to each lease's guaranteed remaining TTL, or 0 if it has expired. */
export class KeepAliveCall extends Call<readonly number[]> {
  readonly leases: readonly Uint8Array[];

  constructor(leases: readonly Uint8Array[], options: CallOptions | undefined) {
    super("keep-alive", 0, (reply: KeepAliveReply) => reply.ttlMs, options);
    this.leases = leases;
  }

  override get isUrgent(): boolean {
    return true;
  }

  override send(node: ServerNode, timeoutMs: number): Attempt {
    return node.keepAlive({ leases: this.leases }, timeoutMs, this.done!);
  }
}

export class OpenSessionCall extends Call<void> {
  clientId: Uint8Array;

  constructor(clientId: Uint8Array) {
    super("OpenSession", clientId.length, () => {}, undefined);
    this.clientId = clientId;
  }

  override send(node: ServerNode, timeoutMs: number): Attempt {
    return node.openSession(this.clientId, timeoutMs, this.done!);
  }
}

/** Returns the total size of all keys and values, in bytes. */
function countBytes(steps: readonly Init<Range & { value: Uint8Array }>[]): number {
  let bytes = 0;
  for (const { key, end, value } of steps)
    bytes += (key?.length ?? 0) + (end?.length ?? 0) + (value?.length ?? 0);
  return bytes;
}
