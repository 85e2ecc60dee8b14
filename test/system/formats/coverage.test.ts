/** Fails when this version can write something of which its fixtures have no example. See README.md. */

import { readFileSync } from "node:fs";
import path from "node:path";
import { beforeAll, expect, test } from "vitest";
import { inspect } from "../../../cluster/backup/inspectDirectory.js";
import { snapshotChunks } from "../../../cluster/backup/readState.js";
import {
  checkKind,
  decodeCheck,
  UnknownCommandError,
  withHead,
} from "../../../cluster/commandHead.js";
import { opaqueKind } from "../../../cluster/opaqueState.js";
import { isBoostOp } from "../../../kvserver/state/cpp/boostOp.js";
import { KvStateMachine } from "../../../kvserver/state/kvStateMachine.js";
import {
  decodeSession,
  decodeWrite,
  SessionAction,
  sessionKind,
  writeKind,
} from "../../../kvserver/state/log/entries.js";
import { listOperations } from "../../../kvserver/state/log/operationRules.js";
import { ignoreRecords, StateParser } from "../../../kvserver/state/stateParser.js";
import { nodeFs } from "../../../lib/files/nodeFs.js";
import { packageVersion } from "../../../lib/version.js";
import { OperationKind, Relation, Target } from "../../../proto/keyValue.js";
import { EntryType } from "../../../raft/core/clusterVersions.js";
import type { LogEntry } from "../../../raft/core/types.js";
import { readRecord, RecordType } from "../../../raft/persister/log/record.js";
import {
  segmentHeaderBytes,
  segmentIdentity,
  segmentSequence,
} from "../../../raft/persister/log/segment.js";
import { shareTempDir } from "../../support/tempDir.js";
import { methods, readCapture } from "./capture.js";
import { loadDirectory } from "./fixtures.js";

const version = packageVersion();
const scratch = shareTempDir();
/** Only those that a node applies at startup. */
const entries: LogEntry[] = [];
const recordTypes: number[] = [];
const sections: string[] = [];

beforeAll(async () => {
  for (const node of [
    "cluster/node2",
    "lagging/node2",
    "cpp-mode/node0",
    "embedded/node0",
    "replica/node0",
  ]) {
    const directory = loadDirectory(version, node, path.join(scratch, node));
    const inspection = await inspect(nodeFs, directory, { readsSnapshots: true });
    const { start, segments, identity, application } = inspection;
    entries.push(...start!.entries.filter(({ index }) => index > (start!.snapshot?.index ?? 0)));
    for (const { file } of segments) {
      const segment = readFileSync(file);
      const id = segmentIdentity(identity!.storageId, segmentSequence(path.basename(file))!);
      const read = (offset: number) => readRecord(segment, id, offset, Infinity);
      for (let it = read(segmentHeaderBytes); it !== null; it = read(it.end))
        recordTypes.push(it.type);
    }
    if (application !== "kv") continue;
    const parser = new StateParser(
      new Proxy(ignoreRecords, { get: (_, name: string) => () => sections.push(name) }),
    );
    for await (const chunk of snapshotChunks(nodeFs, inspection)) parser.push(chunk);
  }
});

function expectCovered(known: readonly unknown[], found: readonly unknown[]): void {
  expect(
    known.filter((it) => !found.includes(it)),
    "missing from the fixtures",
  ).toEqual([]);
}

function getCommands(kind: number): Uint8Array[] {
  return entries.flatMap(({ type, command }) =>
    type === undefined && command[0] === kind ? command : [],
  );
}

/** Asks the state machine, so that a new kind need not be listed here. */
function isKnownKind(kind: number): boolean {
  try {
    new KvStateMachine().apply(withHead(kind, 0, 64).fill(0, 1), 1);
    return true;
  } catch (error) {
    return !(error instanceof UnknownCommandError) || error.cause !== undefined;
  }
}

test("every kind of WAL record, log entry and snapshot section", () => {
  expectCovered(Object.values(RecordType), recordTypes);
  expectCovered(
    Object.values(EntryType),
    entries.map(({ type }) => type),
  );
  expectCovered(Object.keys(ignoreRecords), sections);
});

test("every kind of command", () => {
  const kinds = [opaqueKind, ...Array.from({ length: 256 }, (_, kind) => kind).filter(isKnownKind)];
  expectCovered(
    kinds,
    kinds.filter((kind) => getCommands(kind).length > 0),
  );
  expect(entries.some(({ command }) => isBoostOp(command))).toBe(true);
  expectCovered(
    Object.values(SessionAction),
    getCommands(sessionKind).map((it) => decodeSession(it).action),
  );
  // A node that replays such a check stops unless it computes the recorded hash.
  const checks = getCommands(checkKind).map(decodeCheck);
  expect(
    checks.some(({ hashes }) => hashes.length > 0 && hashes.every(({ hash }) => hash !== 0)),
  ).toBe(true);
});

test("every kind of operation and comparison", () => {
  const writes = getCommands(writeKind).map(decodeWrite);
  const compares = writes.flatMap((write) => write.compares);
  expectCovered(
    Object.values(OperationKind),
    writes.flatMap((write) => listOperations(write).map(({ kind }) => kind)),
  );
  expectCovered(
    Object.values(Target),
    compares.map(({ target }) => target),
  );
  expectCovered(
    Object.values(Relation),
    compares.map(({ relation }) => relation),
  );
});

test("every method of replication and of the key-value API", () => {
  const calls = [...readCapture(version, "client"), ...readCapture(version, "peers")];
  const names = [...methods.keys()].filter((name) =>
    /^(raftRpc|nodeHandshake|Forwarding|KeyValue|Access)\./.test(name),
  );
  expectCovered(
    names,
    calls.map(({ method }) => method),
  );
});
