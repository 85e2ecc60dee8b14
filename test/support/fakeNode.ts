import type {
  Attempt,
  AttemptDone,
  AttemptFailure,
  GetRequest,
  PutAppendRequest,
  ProtocolVersion,
  ServerNode,
  ServerReply,
  WatchStream,
  NodeReply,
} from "../../clerk/connection/serverNode.js";
import { noBytes } from "../../lib/bytes.js";
import {
  OperationKind,
  Outcome,
  type KeepAliveReply,
  type KeepAliveRequest,
  type KvReply,
  type ReadRequest,
  type WatchRequest,
  type WriteBatchReply,
  type WriteBatchRequest,
  type WriteRequest,
} from "../../proto/keyValue.js";
import {
  readRequestCodec,
  writeBatchRequestCodec,
  writeRequestCodec,
  type Init,
} from "../../proto/keyValueCodecs.js";
import type { ServerStatus } from "../../proto/nodeStatus.js";
import { writes } from "../../proto/operations.js";
import { type RpcError, RpcStatus } from "../../rpc/status.js";
import { roundTrip } from "./encoding.js";
import type { VirtualEnvironment } from "./virtualClock.js";

type FakeMethod =
  | "Write"
  | "WriteBatch"
  | "Read"
  | "KeepAlive"
  | "PutAppend"
  | "Get"
  | "OpenSession"
  | "Status";

type Put = PutAppendRequest & { readonly FirstUnfinished: number };

interface FakeDetails {
  readonly write?: WriteRequest;
  readonly writes?: readonly WriteRequest[];
  readonly reading?: ReadRequest;
  readonly leases?: readonly Uint8Array[];
  readonly put?: PutAppendRequest;
  readonly read?: GetRequest;
  readonly clientId?: Uint8Array;
}

/** Maps the error strings of `ServerReply` to `KvReply` outcomes. */
const outcomes: Readonly<Record<string, Outcome>> = {
  OK: Outcome.ok,
  ErrNoKey: Outcome.ok,
  ErrWrongLeader: Outcome.wrongLeader,
  ErrSessionExpired: Outcome.sessionExpired,
  ErrValueTooLarge: Outcome.valueTooLarge,
};
const unknownOutcome = 99 as Outcome;

/** A request to a fake node, to which the test responds. */
export class FakeRequest implements Attempt {
  readonly method: FakeMethod;
  /** Set for Write calls. */
  readonly write: WriteRequest | null;
  /** The writes of a Write or WriteBatch call. */
  readonly writes: readonly WriteRequest[];
  /** Set for Read calls. */
  readonly reading: ReadRequest | null;
  /** Lease IDs in a KeepAlive request. */
  readonly leases: readonly Uint8Array[];
  /** The PutAppend request, or the equivalent of a Write with a single put or append. */
  readonly put: Put | null;
  /** The Get request, or the equivalent of a single-key Read. */
  readonly read: GetRequest | null;
  readonly clientId: string;
  cancelled = false;
  responded = false;
  /** See `Attempt.sent`. */
  sent = true;
  readonly #node: FakeNode;
  readonly #done: (reply: never, failure: AttemptFailure | null) => void;
  readonly #cancelTimer: () => void;

  constructor(
    node: FakeNode,
    method: FakeMethod,
    details: FakeDetails,
    timeoutMs: number,
    done: (reply: never, failure: AttemptFailure | null) => void,
  ) {
    this.#node = node;
    this.method = method;
    this.write = details.write ?? null;
    this.writes = details.writes ?? (details.write ? [details.write] : []);
    this.reading = details.reading ?? null;
    this.leases = details.leases ?? [];
    this.put = details.put ? { ...details.put, FirstUnfinished: 0 } : toPutRequest(this.write);
    this.read = details.read ?? toGetRequest(this.reading);
    const clientId = details.clientId ?? this.writes[0]?.clientId ?? this.put?.ClientId ?? noBytes;
    this.clientId = Buffer.from(clientId).toString("hex");
    this.#done = done;
    this.#cancelTimer = node.clock.setTimer(timeoutMs, () =>
      this.fail(RpcStatus.DEADLINE_EXCEEDED, "no answer in time", this.sent),
    );
  }

  get key(): string {
    return Buffer.from((this.put ?? this.read)?.Key ?? []).toString();
  }

  startCancel(): void {
    this.cancelled = true;
  }

  /** Replies with a `kvServerRpc` error string, regardless of the method. */
  reply(err: string, hint = 0, value?: string | Uint8Array): void {
    const bytes = typeof value === "string" ? Buffer.from(value) : value;
    if (this.method === "WriteBatch" && err !== "ErrWrongLeader") {
      const reply = {
        outcome: outcomes[err] ?? unknownOutcome,
        leader: 0,
        revision: 1,
        results: [],
      };
      this.replyKv({ leader: hint, replies: this.writes.map(() => reply) });
    } else if (this.method !== "Get" && this.method !== "PutAppend") {
      const entry = { ...noEntry, key: Buffer.from(this.key), value: bytes ?? noBytes };
      const entries = err === "OK" && this.reading !== null ? [entry] : [];
      const results = [
        { entries, count: entries.length, more: false, results: [], succeeded: false },
      ];
      this.replyKv({ outcome: outcomes[err] ?? unknownOutcome, leader: hint, results });
    } else {
      const Value = bytes === undefined ? {} : { Value: bytes };
      this.#succeed({ Err: Buffer.from(err), LeaderHint: hint, ...Value });
    }
  }

  /** Replies to a `KeyValue` method. */
  replyKv(reply: Partial<KvReply & KeepAliveReply & WriteBatchReply>): void {
    this.#succeed({
      outcome: Outcome.ok,
      leader: 0,
      revision: 1,
      results: [],
      rejections: [],
      ...reply,
    });
  }

  fail(code: RpcStatus, text = "it broke", sent = true): void {
    this.#end(null, { status: code, text, sent, ...(!sent && { reason: "ECONNREFUSED" }) });
  }

  failWith({ status, message: text, reason }: RpcError): void {
    this.#end(null, { status, text, reason, sent: true });
  }

  #succeed(reply: object): void {
    this.#node.protocolVersion = this.#node.speaks;
    this.#end(reply, null);
  }

  #end(reply: object | null, failure: AttemptFailure | null): void {
    if (this.responded) return;
    this.responded = true;
    this.#cancelTimer();
    this.#done(reply as never, failure);
  }
}

const noEntry = { createRevision: 1, modRevision: 1, version: 1, lease: noBytes, ttlMs: 0 };

function toPutRequest(write: WriteRequest | null): Put | null {
  const [operation] = write?.operations ?? [];
  if (write === null || operation === undefined || write.operations.length > 1) return null;
  const { key: Key, value: Value, kind } = operation;
  if (kind !== OperationKind.put && kind !== OperationKind.append) return null;
  const Op = kind === OperationKind.put ? writes.Put : writes.Append;
  const { clientId: ClientId, requestId: RequestId, firstUnfinished: FirstUnfinished } = write;
  return { Key, Value, Op, ClientId, RequestId, FirstUnfinished };
}

function toGetRequest(reading: ReadRequest | null): GetRequest | null {
  const Key = reading?.reads[0]?.key;
  return Key === undefined ? null : { Key, ClientId: noBytes, RequestId: 0 };
}

/** A fake node. The test responds to its requests individually or through `onRequest`. */
export class FakeNode implements ServerNode {
  readonly address: string;
  readonly clock: VirtualEnvironment;
  /** The value that `protocolVersion` reports after the first reply. */
  speaks: ProtocolVersion = 2;
  protocolVersion: ProtocolVersion = 0;
  rejectsSessions = false;
  closed = false;
  readonly requests: FakeRequest[] = [];
  /** Handler for watch requests. */
  onWatch: ((request: Init<WatchRequest>) => WatchStream) | null = null;
  /** Handler for other services' methods, if any. */
  call: ServerNode["call"];
  /** Called asynchronously for each request. */
  onRequest: ((request: FakeRequest) => void) | null = null;

  constructor(clock: VirtualEnvironment, address: string) {
    this.clock = clock;
    this.address = address;
  }

  /** Number of ListMembers calls that `report` has received. */
  polls = 0;

  /** Responds to ListMembers after `ms`, as the member whose ID is its port minus 1. */
  report(leader: number, ms = 0): void {
    const list = { reported_by: Number(this.address.split(":")[1]) - 1, leader };
    this.call = (_method, _request, _timeoutMs, done) => {
      this.polls++;
      if (ms < Infinity) this.clock.setTimer(ms, () => done(list as never, null));
      return { sent: true, startCancel() {} };
    };
  }

  /** The pending requests. */
  get open(): FakeRequest[] {
    return this.requests.filter((request) => !request.responded);
  }

  /** The single pending request. */
  get only(): FakeRequest {
    const [request, ...others] = this.open;
    if (request === undefined) throw new Error(`${this.address} has no request`);
    if (others.length > 0) throw new Error(`${this.address} has ${others.length + 1} requests`);
    return request;
  }

  write(request: Init<WriteRequest>, timeoutMs: number, done: AttemptDone<KvReply>): Attempt {
    const write: WriteRequest = roundTrip(writeRequestCodec, request);
    return this.#add(new FakeRequest(this, "Write", { write }, timeoutMs, done));
  }

  writeBatch(
    request: Init<WriteBatchRequest>,
    timeoutMs: number,
    done: AttemptDone<WriteBatchReply>,
  ): Attempt {
    const batch: WriteBatchRequest = roundTrip(writeBatchRequestCodec, request);
    return this.#add(new FakeRequest(this, "WriteBatch", batch, timeoutMs, done));
  }

  read(request: Init<ReadRequest>, timeoutMs: number, done: AttemptDone<KvReply>): Attempt {
    const reading: ReadRequest = roundTrip(readRequestCodec, request);
    return this.#add(new FakeRequest(this, "Read", { reading }, timeoutMs, done));
  }

  keepAlive(
    { leases }: KeepAliveRequest,
    timeoutMs: number,
    done: AttemptDone<KeepAliveReply>,
  ): Attempt {
    return this.#add(new FakeRequest(this, "KeepAlive", { leases }, timeoutMs, done));
  }

  watch(request: Init<WatchRequest>): WatchStream {
    if (this.onWatch === null) throw new Error(`${this.address} serves no watches`);
    return this.onWatch(request);
  }

  putAppend(put: PutAppendRequest, timeoutMs: number, done: AttemptDone<ServerReply>): Attempt {
    return this.#add(new FakeRequest(this, "PutAppend", { put }, timeoutMs, done));
  }

  get(read: GetRequest, timeoutMs: number, done: AttemptDone<ServerReply>): Attempt {
    return this.#add(new FakeRequest(this, "Get", { read }, timeoutMs, done));
  }

  openSession(clientId: Uint8Array, timeoutMs: number, done: AttemptDone<NodeReply>): Attempt {
    return this.#add(new FakeRequest(this, "OpenSession", { clientId }, timeoutMs, done));
  }

  status(timeoutMs: number, done: AttemptDone<ServerStatus>): Attempt {
    const reply: AttemptDone<ServerReply> = (_reply, failure) => done(null, failure);
    return this.#add(new FakeRequest(this, "Status", {}, timeoutMs, reply));
  }

  close(): void {
    this.closed = true;
  }

  #add(request: FakeRequest): FakeRequest {
    this.requests.push(request);
    const { onRequest } = this;
    if (onRequest !== null) this.clock.setTimer(0, () => onRequest(request));
    return request;
  }
}

/** Replies like a leader with an empty store. */
export function replyAsLeader(request: FakeRequest): void {
  request.reply(request.read === null ? "OK" : "ErrNoKey");
}
