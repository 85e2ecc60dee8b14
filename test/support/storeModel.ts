import type { PutAppendRequest } from "../../clerk/connection/serverNode.js";
import { checkBatch, checkWrite } from "../../kvserver/requests/validation.js";
import { KvStateMachine } from "../../kvserver/state/kvStateMachine.js";
import { canWrite, hasResults } from "../../kvserver/state/log/operationRules.js";
import {
  revisionBefore,
  unpackOutcome,
  unpackRevision,
} from "../../kvserver/state/packedOutcome.js";
import { noBytes } from "../../lib/bytes.js";
import {
  endOfKeys,
  OperationKind,
  Outcome,
  SortBy,
  type KvReply,
  type ReadRequest,
  type Result,
  type WriteBatchRequest,
  type WriteRequest,
} from "../../proto/keyValue.js";
import { replicated } from "../../proto/limits.js";
import { createOperation } from "../../proto/writeRequestCodec.js";
import { createCommand, createWrite, evaluate } from "../kvserver/commands.js";
import { toText } from "../kvserver/testServer.js";
import type { FakeRequest } from "./fakeNode.js";
import { drainCursor } from "./modelStore.js";
import { VirtualEnvironment } from "./virtualClock.js";

/** A leader without a log: it applies each request to the real state machine at once. */
export class StoreModel {
  readonly #machine = new KvStateMachine();
  readonly store = this.#machine.data;
  readonly sessions = this.#machine.sessions;
  /** See `ReadReply`. */
  history = noBytes;
  /** Page size in entries, across all results of a Read reply. */
  maxPage = 100;
  /** Requests that a correct client would not send. */
  readonly violations: string[] = [];
  /** Number of duplicate writes received. */
  duplicates = 0;
  /** Called after each write and lease expiry. */
  onChange: () => void = () => {};
  /** Cancels the expiry of a lease, by hex lease id. */
  readonly #cancelExpiry = new Map<string, () => void>();
  readonly #clock: VirtualEnvironment;

  constructor(clock = new VirtualEnvironment()) {
    this.#clock = clock;
  }

  /** The store's contents as strings. */
  get data(): Record<string, string> {
    const all = this.store.range({ key: noBytes, end: endOfKeys }, this.store.revision);
    return Object.fromEntries(drainCursor(all, ({ key, value }) => [toText(key), toText(value)]));
  }

  respond(request: FakeRequest): void {
    this.execute(request)();
  }

  /** Executes a request. Returns the function that sends the reply. */
  execute(request: FakeRequest): () => void {
    const { method, clientId, write, reading, leases, put, read } = request;
    if (method === "KeepAlive")
      return request.replyKv.bind(request, { ttlMs: leases.map((id) => this.#renew(id)) });
    if (write !== null) return request.replyKv.bind(request, this.write(write));
    if (method === "WriteBatch") return request.replyKv.bind(request, this.writeBatch(request));
    if (reading !== null) return request.replyKv.bind(request, this.read(reading));
    if (method === "OpenSession") this.sessions.open(Buffer.from(clientId, "hex"));
    if (put !== null) this.putAppend(put);
    const value = read === null ? noBytes : this.store.get(read.Key);
    return () => request.reply(value === undefined ? "ErrNoKey" : "OK", 0, value);
  }

  write(request: WriteRequest): KvReply {
    const isNew = this.#inspect(request);
    const { revision } = this.store;
    if (!canWrite(request)) return { ...evaluate(this.#machine, request), leader: 0, revision };
    const packed = this.#machine.apply(createWrite(request), 0);
    const outcome = unpackOutcome(packed);
    const applied = outcome === Outcome.ok ? request.operations : request.otherwise;
    for (const { kind, lease } of applied)
      if (isNew && kind === OperationKind.grant) this.#renew(lease);
    this.onChange();
    const before = revisionBefore(packed);
    const isReadable = outcome <= Outcome.comparedFalse && before >= this.store.floor;
    const { results = [] } =
      isReadable && hasResults(request)
        ? evaluate(this.#machine, request, before, outcome === Outcome.ok)
        : {};
    return { outcome, leader: 0, revision: unpackRevision(packed), results };
  }

  writeBatch({ writes }: WriteBatchRequest): { replies: KvReply[] } {
    const invalid =
      checkBatch(writes) ?? writes.map((it) => checkWrite(it, Infinity)).find(Boolean) ?? null;
    if (invalid !== null) this.violations.push(invalid);
    return { replies: writes.map((it) => this.write(it)) };
  }

  /** Applies the write of a protocol v1 client, which has no session. */
  putAppend({ Key: key, Value: value, Op, ClientId, RequestId }: PutAppendRequest): void {
    const operation = toText(Op) === "Append" ? "Append" : "Put";
    const ids = { clientId: ClientId, requestId: RequestId };
    this.#machine.apply(createCommand({ operation, key, value, ...ids }), 0);
  }

  read({ reads, revision: wanted }: ReadRequest): KvReply {
    const { revision: newest, floor } = this.store;
    const revision = wanted === 0 ? newest : wanted;
    const reply = { leader: 0, revision, results: [], history: this.history };
    if (revision > newest) return { ...reply, outcome: Outcome.futureRevision, revision: newest };
    if (revision < floor) return { ...reply, outcome: Outcome.compacted, revision: floor };
    const operations = reads.map((read) => ({ ...createOperation(OperationKind.read), read }));
    const txn = { compares: [], operations, otherwise: [] };
    const { results } = evaluate(this.#machine, txn, revision);
    return { ...reply, outcome: Outcome.ok, results: this.#paginate(results, reads) };
  }

  /** Protocol v1 clients are unaffected, because a C++ node never forgets them. */
  expireSessions(): void {
    for (const { clientId, opened } of this.sessions.snapshot())
      if (opened) this.sessions.close(clientId);
  }

  endLease(id: Uint8Array): void {
    this.#machine.apply(
      createWrite({ operations: [{ kind: OperationKind.revoke, lease: id }] }),
      0,
    );
    this.onChange();
  }

  /** Records violations and duplicates. Returns whether the request is new. */
  #inspect({ clientId, requestId, firstUnfinished }: WriteRequest): boolean {
    if (requestId < firstUnfinished || requestId >= firstUnfinished + replicated.maxSessionWindow)
      this.violations.push(`id ${requestId} is outside the window from ${firstUnfinished}`);
    const isNew = this.sessions.lookup(clientId, requestId, firstUnfinished) === null;
    if (!isNew) this.duplicates++;
    return isNew;
  }

  /** Returns the lease's remaining TTL. The model expires it as early as the protocol allows. */
  #renew(id: Uint8Array): number {
    const lease = this.#machine.leases.find(id);
    if (lease === 0) return 0;
    const name = Buffer.from(id).toString("hex");
    const ttlMs = this.#machine.leases.ttlMs(lease);
    this.#cancelExpiry.get(name)?.();
    const cancel = this.#clock.setTimer(ttlMs, () => this.endLease(id));
    this.#cancelExpiry.set(name, cancel);
    return ttlMs;
  }

  #paginate(results: readonly Result[], reads: ReadRequest["reads"]): Result[] {
    let remaining = this.maxPage;
    return results.map((result, at) => {
      if (reads[at]!.sortBy !== SortBy.key) return result;
      const { entries, more } = result;
      const page = entries.slice(0, remaining);
      remaining -= page.length;
      return { ...result, entries: page, more: more || page.length < entries.length };
    });
  }
}
