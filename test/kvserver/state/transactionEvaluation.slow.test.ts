/** Checks random transactions against the reference model, on replicas that differ in everything but their log. */

import assert from "node:assert/strict";
import * as fc from "fast-check";
import { test } from "vitest";
import { checkWrite } from "../../../kvserver/requests/validation.js";
import type { KvStateMachine } from "../../../kvserver/state/kvStateMachine.js";
import type { CostLimits } from "../../../kvserver/state/log/entries.js";
import { hasResults, listOperations } from "../../../kvserver/state/log/operationRules.js";
import {
  revisionBefore,
  unpackOutcome,
  unpackRevision,
} from "../../../kvserver/state/packedOutcome.js";
import { Output } from "../../../kvserver/state/results.js";
import { restoreState } from "../../../kvserver/state/stateRestore.js";
import { snapshotState } from "../../../kvserver/state/stateSnapshot.js";
import { Evaluation } from "../../../kvserver/state/transactionEvaluation.js";
import { unrestrictedUser } from "../../../kvserver/state/users/users.js";
import { noBytes, toLatin1 } from "../../../lib/bytes.js";
import { runToEnd } from "../../../lib/scheduler.js";
import {
  OperationKind,
  Outcome,
  Relation,
  SortBy,
  Target,
  type Result,
  type Txn,
  type WriteRequest,
} from "../../../proto/keyValue.js";
import { writeResultEntry, type Init } from "../../../proto/keyValueCodecs.js";
import { toReceivedWrite } from "../../../proto/writeRequestCodec.js";
import { bytes } from "../../support/bytes.js";
import type { ExpectedResult } from "../../support/linearizability/revisions/transactionModel.js";
import { getSampleSize, isThorough } from "../../support/thorough.js";
import {
  createLeaseEntry,
  createWrite,
  decodedResults,
  evaluate,
  machineOfVersion2,
} from "../commands.js";
import { StateModel } from "./stateModel.js";

const oneOf = (...texts: string[]): fc.Arbitrary<Uint8Array> =>
  fc.constantFrom(...texts).map(bytes);
/** Mostly the default, so that most transactions succeed and most reads find something. */
const rarely = <T>(arbitrary: fc.Arbitrary<T>): fc.Arbitrary<T | undefined> =>
  fc.oneof({ weight: 5, arbitrary: fc.constant(undefined) }, { weight: 1, arbitrary });
const kind = (name: keyof typeof OperationKind) => fc.constant(OperationKind[name]);

/** The keys that PUT_NEXT writes first under the counter "b", so that other operations meet them. */
const numberedKey = oneOf("b0000000000000001#", "b0000000000000002#", "b0000000000000003#");
const key = fc.oneof({ weight: 5, arbitrary: oneOf("", "a", "b", "c", "d") }, numberedKey);
const value = oneOf("", "1", "1", "2", "-7", "07", "9007199254740991", "x".repeat(1500));
const lease = oneOf("L", "M");
const flag = rarely(fc.constant(true));
const revision = fc.integer({ min: 1, max: 8 });
const range = fc
  .record({ key, end: oneOf("", "\0", "\0", "c", "d") })
  .filter((each) => each.end[0] !== 0x63 || each.key[0] !== 0x64);
const inRange = <T extends object>(fields: fc.Arbitrary<T>) =>
  fc.tuple(range, fields).map(([bounds, rest]) => ({ ...bounds, ...rest }));

const compare = inRange(
  fc.record({
    target: fc.constantFrom(...Object.values(Target)),
    relation: fc.constantFrom(...Object.values(Relation)),
    number: fc.integer({ min: -1, max: 6 }),
    value: fc.oneof(value, lease),
  }),
);

const read = inRange(
  fc.record({
    limit: fc.nat(3),
    reverse: fc.boolean(),
    keysOnly: flag,
    countOnly: flag,
    withCount: fc.boolean(),
    revision: rarely(revision),
    sortBy: fc.constantFrom(SortBy.key, SortBy.key, ...Object.values(SortBy)),
    minModRevision: rarely(revision),
    maxModRevision: rarely(revision),
    minCreateRevision: rarely(revision),
    maxCreateRevision: rarely(revision),
  }),
);

const ttlMs = fc.constantFrom(100, 200);
const lifetime = fc.oneof(
  fc.constant({}),
  fc.constant({ keepLease: true }),
  fc.record({ lease }),
  fc.record({ ttlMs }),
);
const put = fc
  .tuple(
    fc.record({ key, value, keepValue: flag, mustExist: flag, previous: fc.boolean() }),
    lifetime,
  )
  .map(([fields, rest]) => ({ ...fields, ...rest }));

const putNext = fc.record({
  kind: kind("putNext"),
  key: oneOf("b", "b", "c", "e"),
  value,
  ttlMs: rarely(ttlMs),
});

function txnOfDepth(depth: number): fc.Arbitrary<Init<Txn>> {
  const nested = depth === 0 ? [] : [fc.record({ kind: kind("txn"), txn: txnOfDepth(depth - 1) })];
  const operation = fc.oneof(
    { weight: 6, arbitrary: put },
    { weight: 4, arbitrary: fc.record({ kind: kind("read"), read }) },
    fc.record({ kind: kind("append"), key, value }),
    fc.record({ kind: kind("add"), key, number: fc.constantFrom(1, -1, 5) }),
    { weight: 2, arbitrary: putNext },
    inRange(fc.record({ kind: kind("delete"), previous: fc.boolean() })),
    fc.record({ kind: kind("grant"), lease, ttlMs }),
    fc.record({ kind: kind("revoke"), lease, mustExist: flag }),
    ...nested,
    ...nested,
  );
  const branch = fc.array(operation, { maxLength: 2 + 2 * depth });
  const compares = fc.array(compare, { maxLength: 1 + (depth & 1) });
  return fc.record({ compares, operations: branch, otherwise: branch });
}

/** A limit relative to the transaction's exact cost. */
const slack = fc.constantFrom(-1, 0, 0, 0, 0, 0, 1_000_000, 1_000_000, 1_000_000, 1_000_000);
const compaction = fc.record({
  operations: fc.tuple(put, fc.record({ kind: kind("compact"), number: revision })),
});
const write = (txn: fc.Arbitrary<Init<Txn>>) =>
  fc.record({ is: fc.constant("write" as const), txn, spareKeys: slack, spareBytes: slack });
const step = fc.oneof(
  { weight: 16, arbitrary: write(txnOfDepth(2)) },
  write(compaction),
  fc.record({
    is: fc.constant("expire" as const),
    renewed: fc.subarray(["L", "M"]),
    laterMs: fc.nat(150),
  }),
  { weight: 2, arbitrary: fc.constant({ is: "restore" as const }) },
);

/** A write, and what its first attempt returned. */
interface Attempt {
  readonly request: WriteRequest;
  readonly command: Uint8Array;
  readonly packed: number;
  readonly results: readonly Result[] | null;
}

const clientId = bytes("client");

class Replicas {
  readonly model = new StateModel();
  /** Captures the results. */
  readonly replying = createMachine();
  readonly #withoutOutput = createMachine();
  /** Has no memory for results. */
  readonly #dropping = createMachine();
  #restored = createMachine();
  readonly attempts: Attempt[] = [];

  get #all(): KvStateMachine[] {
    const others = [this.#withoutOutput, this.#dropping, this.#restored];
    return [this.replying, ...others];
  }

  async restore(): Promise<void> {
    this.#restored = await restore(this.#restored);
  }

  expire(renewed: string[], laterMs: number): void {
    const timeMs = this.model.timeMs + laterMs;
    for (const each of this.#all) each.apply(createLeaseEntry(timeMs, renewed.map(bytes)), 1);
    this.model.renewAndExpire(renewed, timeMs);
  }

  write(txn: Init<Txn>, spareKeys: number, spareBytes: number): void {
    const requestId = this.attempts.length + 1;
    const request = toReceivedWrite({ ...txn, clientId, requestId, firstUnfinished: 1 });
    assert.equal(checkWrite(request, 100), null);
    const cost = measureCost(this.replying, request);
    const maxKeys = Math.max(0, cost.maxKeys + spareKeys);
    const maxBytes = Math.max(0, cost.maxBytes + spareBytes);
    const command = createWrite(request, this.model.timeMs, { maxKeys, maxBytes });
    const outputs = this.#all.map((each) =>
      each === this.#withoutOutput
        ? null
        : new Output(writeResultEntry, () => each !== this.#dropping),
    );
    const [packed, ...others] = this.#all.map((each, i) => each.apply(command, 1, outputs[i]));
    assert.deepEqual(
      others,
      others.map(() => packed),
    );
    const [output] = outputs;
    const results = output!.results && decodedResults(output!.results);
    this.attempts.push({ request, command, packed: packed!, results });
    const outcome = unpackOutcome(packed!);
    if (maxKeys < cost.maxKeys || maxBytes < cost.maxBytes)
      return assert(outcome === Outcome.tooManyKeys || outcome === Outcome.resultTooLarge);
    const expected = this.model.write(request);
    assert.deepEqual([outcome, unpackRevision(packed!)], [expected.outcome, this.model.revision]);
    if (outcome > Outcome.comparedFalse || !hasResults(request)) return;
    // Reads of past revisions have a budget of their own, and only the results depend on it.
    const readsPast = listOperations(request).some((each) => each.read?.revision);
    if (results === null && readsPast && Math.min(spareKeys, spareBytes) <= 0) return;
    assert.deepEqual(results?.map(describeResult), expected.results.map(describeExpected));
  }

  assertSameState(): void {
    const { revision: latest, compactedRevision, pairs, leases } = this.model;
    const expected = JSON.stringify([latest, compactedRevision, pairs, leases]);
    for (const each of this.#all) assert.deepEqual(JSON.stringify(describeState(each)), expected);
  }

  /** Retries every write, long after it was applied. */
  retryAll(): void {
    for (const { request, command, packed, results } of this.attempts) {
      for (const each of this.#all) assert.deepEqual(each.apply(command, 1), packed);
      const past = listOperations(request).map((each) => each.read?.revision || Infinity);
      const isCompacted = Math.min(revisionBefore(packed), ...past) < this.model.compactedRevision;
      if (results === null || isCompacted) continue;
      const succeeded = unpackOutcome(packed) === Outcome.ok;
      const [here, restored] = [this.replying, this.#restored].map((each) =>
        evaluate(each, request, revisionBefore(packed), succeeded),
      );
      if (here!.outcome === Outcome.compacted && dependsOnLeases(request)) continue;
      assert.deepEqual(here!.results.map(describeResult), results.map(describeResult));
      // A snapshot omits the leases of old versions.
      assert.deepEqual(restored!.results.map(describeBare), results.map(describeBare));
    }
  }
}

test("transactions match the reference model on every replica, and when they are retried", async () => {
  const steps = fc.array(step, { minLength: 10, maxLength: 30, size: "max" });
  const property = fc.asyncProperty(steps, async (all) => {
    const replicas = new Replicas();
    for (const next of all) {
      if (next.is === "restore") await replicas.restore();
      else if (next.is === "expire") replicas.expire(next.renewed, next.laterMs);
      else replicas.write(next.txn, next.spareKeys, next.spareBytes);
      replicas.assertSameState();
    }
    replicas.retryAll();
    replicas.assertSameState();
  });
  // Shrinking a failure can take minutes, which a mutation run cannot afford.
  await fc.assert(property, { numRuns: getSampleSize(250), endOnFailure: isThorough });
});

function dependsOnLeases(request: Txn): boolean {
  return listOperations(request).some(
    (each) =>
      each.kind === OperationKind.revoke ||
      each.txn?.compares.some(({ target }) => target === Target.lease),
  );
}

function createMachine(): KvStateMachine {
  const machine = machineOfVersion2();
  machine.sessions.open(clientId);
  return machine;
}

function restore(machine: KvStateMachine): Promise<KvStateMachine> {
  return restoreState(Array.from(snapshotState(machine), (chunk) => chunk.slice()));
}

/** Returns the lowest limits under which the transaction's outcome is not decided by them. */
function measureCost(state: KvStateMachine, txn: Txn): CostLimits {
  const evaluation = new Evaluation({
    state,
    revision: state.data.revision,
    timeMs: 0,
    output: null,
    maxPageBytes: Infinity,
    limits: { maxKeys: Infinity, maxBytes: Infinity },
    floor: state.data.compactedRevision,
    writer: unrestrictedUser,
  });
  runToEnd(evaluation.run(txn));
  return { maxKeys: evaluation.cost.keys, maxBytes: evaluation.cost.bytes };
}

function describeEntry(entry: Omit<ExpectedResult["items"][number], "lease">, id: Uint8Array) {
  const { createRevision, modRevision, version } = entry;
  const texts = [entry.key, entry.value, id].map((each) => toLatin1(each));
  return [...texts, createRevision, modRevision, version].join();
}

function describeResult({ entries, results, ...rest }: Result): unknown {
  const described = entries.map((entry) => describeEntry(entry, entry.lease));
  return { ...rest, entries: described, results: results.map(describeResult) };
}

function describeBare({ entries, results, ...rest }: Result): unknown {
  const described = entries.map((entry) => describeEntry(entry, noBytes));
  return { ...rest, entries: described, results: results.map(describeBare) };
}

function describeExpected({ items, keysOnly, limit, results, ...rest }: ExpectedResult): unknown {
  const entries = items
    .slice(0, limit || Infinity)
    .map((item) =>
      describeEntry(keysOnly ? { ...item, value: noBytes } : item, item.lease ?? noBytes),
    );
  const more = entries.length < items.length;
  return { ...rest, entries, more, results: results.map(describeExpected) };
}

function describeState({ data, leases }: KvStateMachine): unknown {
  const pairs = Array.from(data.entries(), (found) => {
    const { createRevision: created, modRevision: modified, version } = found;
    const id = toLatin1(leases.getId(found.lease));
    const deadlineMs = found.lease !== 0 && id === "" ? leases.deadlineMs(found.lease) : 0;
    const fields = { value: toLatin1(found.value), created, modified, version };
    return [toLatin1(found.key), { ...fields, lease: id, deadlineMs }];
  });
  const ids = Array.from(leases.allShared(), (each) => toLatin1(leases.getId(each)));
  return [data.revision, data.compactedRevision, pairs, ids];
}
