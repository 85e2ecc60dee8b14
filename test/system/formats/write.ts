/** `npm run fixtures`: writes the fixtures of the version in package.json. See README.md. */

import { cpSync, existsSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { Clerk, Feed } from "../../../clerk/index.js";
import { command as backup } from "../../../cli/backup.js";
import { command as data } from "../../../cli/data.js";
import { command as gen } from "../../../cli/gen.js";
import { writeJoined } from "../../../cluster/identity/joinedFile.js";
import { startNode, startReplica } from "../../../embed/index.js";
import {
  encodeHistoryEntry,
  encodeSession,
  SessionAction,
} from "../../../kvserver/state/log/entries.js";
import { packageVersion } from "../../../lib/version.js";
import {
  Access_Stub,
  AccessMethods,
  KeyValue_Stub,
  KeyValueMethods,
  KvMaintenanceMethods,
} from "../../../proto/index.js";
import { OperationKind as Kind, Relation, Target } from "../../../proto/keyValue.js";
import { MprpcChannel } from "../../../rpc/mprpcChannel.js";
import { StoreClient } from "../../kvserver/requests/storeClient.js";
import { bytes } from "../../support/bytes.js";
import { eventually } from "../../support/eventually.js";
import { InProcessCluster } from "../../support/inProcessCluster.js";
import { outputOf, runInTerminal } from "../../support/terminal.js";
import { Recorder, writeCapture } from "./capture.js";
import { writeClerkData } from "./clerkData.js";
import {
  alice,
  callAsRoot,
  centuryMs,
  dayMs,
  fixturesDir,
  Journal,
  listKeys,
  listMembers,
  loadDirectory,
  noElections,
  patient,
  readClusterSettings,
  root,
  saveDirectory,
  smallFiles,
  type Expected,
} from "./fixtures.js";

/** A node that starts from the fixtures may dial its recorded peers, so these are ports that no test uses. */
const ports = [9741, 9742, 9743];
const learnerAddress = "127.0.0.1:9744";

const destination = path.join(fixturesDir, packageVersion());
if (existsSync(destination)) {
  console.error(`${destination} exists. The fixtures of a released version must never change.`);
  process.exit(1);
}
const scratch = mkdtempSync(path.join(tmpdir(), "mprpc-fixtures-"));
process.once("exit", () => rmSync(scratch, { recursive: true, force: true, maxRetries: 10 }));
const output = path.join(scratch, "output");
const createDirectory = (): string => mkdtempSync(path.join(scratch, "data-"));
const save = (from: string, name: string): void => saveDirectory(from, path.join(output, name));

/** Logs every kind of command for the keys below `round`. Returns the revision of the write in a session. */
async function writeRound(cluster: InProcessCluster, clerk: Clerk, round: string): Promise<number> {
  const node = cluster.node(0);
  const store = new StoreClient(node.server.store, root.user);
  const key = (name: string): Uint8Array => bytes(`${round}/${name}`);
  const keys = clerk.namespace(`${round}/`);

  await keys.put("text", "one");
  await keys.append("text", ", two");
  await keys.put(Uint8Array.of(0, 255), Uint8Array.of(255, 0, 10));
  await keys.put("empty", "");
  await keys.add("counter", -42);
  // The first write is sent alone, and the others as a batch.
  await Promise.all(["deleted/1", "deleted/2", "batched"].map((name) => keys.put(name, "1")));
  await keys.deleteRange({ prefix: "deleted/" });
  await keys.put("expiring", "in a century", { ttlMs: centuryMs });
  await keys.put("expired", "at once", { ttlMs: 1 });
  await eventually("the expiry", async () => (await keys.get("expired")) === undefined);
  await keys.lock("lock", { ttlMs: 20 * dayMs });
  const feed = new Feed<string>(keys, "feed");
  await feed.append("trimmed");
  await feed.append("expiring", { ttlMs: centuryMs });
  await feed.appendIn(keys.transaction(), "in a transaction").commit();
  await feed.trim({ through: 1 });

  const [lease, revoked] = [key("lease"), key("revoked")];
  await store.txn({
    operations: [
      { kind: Kind.grant, lease, ttlMs: 3 * dayMs },
      { kind: Kind.grant, lease: revoked, ttlMs: dayMs },
      { key: key("leased"), value: bytes("1"), lease },
      { key: key("revoked"), value: bytes("1"), lease: revoked },
    ],
  });
  await store.txn({ operations: [{ kind: Kind.revoke, lease: revoked, mustExist: true }] });
  await callAsRoot(node, KeyValueMethods.KeepAlive, { leases: [lease] });

  const put = (name: string, value: string) => ({ key: key(name), value: bytes(value) });
  const text = key("text");
  await store.txn({
    compares: [
      { key: text, target: Target.value, relation: Relation.equal, value: bytes("one, two") },
      { key: text, target: Target.version, relation: Relation.less, number: 3 },
      { key: text, target: Target.createRevision, relation: Relation.greater, number: 1 },
      { key: text, target: Target.modRevision, relation: Relation.notEqual, number: 0 },
      { key: key("leased"), target: Target.lease, relation: Relation.equal, value: lease },
      { key: key("counter"), target: Target.number, relation: Relation.lessOrEqual, number: -42 },
      {
        key: key("counter"),
        target: Target.number,
        relation: Relation.greaterOrEqual,
        number: -50,
      },
    ],
    operations: [
      { ...put("leased", "2"), keepLease: true, mustExist: true, previous: true },
      { key: key("counter"), keepValue: true },
      { kind: Kind.read, read: { key: text } },
      {
        kind: Kind.txn,
        txn: {
          compares: [{ key: text, target: Target.version, number: 0 }],
          operations: [put("nested", "wrong")],
          otherwise: [put("nested", "otherwise")],
        },
      },
    ],
    otherwise: [put("outer", "wrong")],
  });

  const clientId = key("session");
  await callAsRoot(node, KeyValueMethods.OpenSession, { client_id: clientId });
  const operations = [{ kind: Kind.append, ...put("once", "x") }];
  const { revision } = await store.txn({ clientId, requestId: 1, firstUnfinished: 1, operations });

  // Only protocol v1 clients and the passage of time cause these.
  const credential = node.server.access.getCredential(store.controller);
  const closed = key("closed");
  node.raft.start(encodeSession({ action: SessionAction.open, credential, clientId: closed }));
  node.raft.start(encodeSession({ action: SessionAction.close, credential, clientId: closed }));
  const { compactedRevision } = node.server.store.getStatus();
  node.raft.start(encodeHistoryEntry(0, { revision: compactedRevision + 1 }));
  await store.txn({ operations: [{ kind: Kind.compact, number: compactedRevision + 2 }] });
  await clerk.setRetention({ maxAgeMs: 300 * dayMs + revision, maxBytes: 1_000_000 + revision });

  for (const is_raised of [true, false])
    await callAsRoot(node, KvMaintenanceMethods.SetAlarm, {
      type: "NOSPACE",
      source: "1",
      is_raised,
    });
  const range_grants = [{ key: key("a"), end: key("m"), read: true }];
  await callAsRoot(node, AccessMethods.Change, {
    set_role: {
      name: round,
      grants: [{ prefix: key("alice/"), read: true, write: true }],
      range_grants,
    },
    sets_range_grants: true,
  });
  return revision;
}

async function addUsers(cluster: InProcessCluster): Promise<void> {
  const change = AccessMethods.Change;
  await callAsRoot(cluster.node(0), change, {
    set_user: { name: root.user, admin: true },
    add_secret: { ...root, id: bytes("token id"), is_token: true },
  });
  await callAsRoot(cluster.node(0), change, {
    set_role: { name: "first" },
    set_user: {
      name: alice.user,
      roles: ["first"],
    },
    add_secret: { ...alice, id: bytes("password id") },
  });
}

async function transferLeadership(cluster: InProcessCluster, to: number): Promise<void> {
  cluster.node(await cluster.leader()).raft.transferLeadership(to);
  await eventually(`node ${to} is the leader`, async () => (await cluster.leader()) === to);
}

/** Node 2 misses the second and third rounds, between which the others take a snapshot. Its catch-up is recorded. */
async function writeCluster() {
  const recorder = new Recorder();
  const routes = await Promise.all(ports.map((port, id) => recorder.proxy(id, port)));
  const settings = { ...smallFiles, ...noElections, stateCheckMs: 500 };
  const dataDir = createDirectory();
  const cluster = await InProcessCluster.start(3, settings, { dataDir, ports, routes });
  // Otherwise, a deadline would be hard to tell from its TTL.
  await cluster.advanceTime(100 * dayMs);
  await addUsers(cluster);
  // Closing this Clerk would release its locks.
  const clerk = new Clerk(cluster.nodes, { ...patient, login: root });
  await clerk.members.remove((await clerk.members.add(learnerAddress, { learner: true })).id);
  const first = await writeRound(cluster, clerk, "first");
  await new StoreClient(cluster.node(2).server.store, root.user).get("first/text");
  await cluster.stop(2);
  save(path.join(dataDir, "node2"), "lagging/node2");

  const second = await writeRound(cluster, clerk, "second");
  for (const { raft, server } of [cluster.node(0), cluster.node(1)]) {
    const snapshot = server.machine.snapshot("full");
    if (!(await raft.snapshot(server.lastApplied, snapshot.chunks))) throw new Error("no snapshot");
    snapshot.close();
  }
  const third = await writeRound(cluster, clerk, "third");
  await clerk.members.add(learnerAddress, { learner: true });

  recorder.isRecording = true;
  await cluster.start(2);
  const follower = new StoreClient(cluster.node(2).server.store, root.user);
  await follower.txn({ operations: [{ key: bytes("forwarded"), value: bytes("by node 2") }] });
  await follower.get("forwarded");
  const clusterSettings = await readClusterSettings(cluster.node(2));
  // The leader needs two rounds to log a hash check and its result.
  await sleep(4 * settings.stateCheckMs);
  await transferLeadership(cluster, 1);
  await transferLeadership(cluster, 2);
  const calls = recorder.calls;
  const last = calls.findIndex(({ to, method }) => to === 2 && method === "raftRpc.TimeoutNow");
  writeCapture(path.join(output, "peers.jsonl"), calls.slice(0, last + 1));

  const { oldestRevision } = cluster.node(2).server.store.getStatus();
  const past = [];
  for (const revision of [oldestRevision, second - 5])
    past.push({ revision, keys: await listKeys(clerk, revision) });
  const contents = {
    clusterId: (await clerk.members.list()).clusterId!,
    members: await listMembers(clerk),
    keys: await listKeys(clerk),
    settings: clusterSettings,
    past,
    sessionRevisions: { first, second, third },
  };
  const env = { KV_NODES: cluster.nodesFile, KV_USER: root.user, KV_PASSWORD: root.password };
  await outputOf(runInTerminal(backup, [path.join(output, "cluster.backup")], { env }));
  await Promise.all(ports.map((_, id) => cluster.crash(id)));
  rmSync(cluster.nodesFile);
  await writeJoined(dataDir, { port: ports[2]!, id: 2 });
  save(dataDir, "cluster");
  return contents;
}

async function writeCppMode() {
  const dataDir = createDirectory();
  const settings = { ...smallFiles, commandCodec: "boost" };
  const cluster = await InProcessCluster.start(1, settings, { dataDir, ports: ports.slice(0, 1) });
  const clerk = cluster.clerk(patient);
  await clerk.put("text", "one");
  await clerk.append("text", ", two");
  await clerk.close();
  await cluster.stop(0);
  save(path.join(dataDir, "node0"), "cpp-mode/node0");
  return { cppMode: { text: "one, two" } };
}

function waitForSnapshot(dataDir: string): Promise<boolean> {
  return eventually("a snapshot", async () =>
    readdirSync(path.join(dataDir, "node0")).some((name) => /^snapshot-\d+-\d+$/.test(name)),
  );
}

/** Has a snapshot of several blocks and a log of several segments, and is copied while it runs, as a crash leaves it. */
async function writeEmbedded() {
  const dataDir = createDirectory();
  const settings = { ...smallFiles, snapshotLogBytes: 100_000 };
  const { clerk } = await startNode({ dataDir, settings });
  for (let n = 0; n < 11; n++) {
    await clerk.put(`large/${n}`, `value ${n}`.padEnd(18_000, " and filler"));
    if (n === 5) await waitForSnapshot(dataDir);
  }
  const embedded = await listKeys(clerk);
  // Wait until the next segment has been preallocated.
  await sleep(1_000);
  save(dataDir, "embedded");
  return { embedded };
}

/** Continues a store of the last release before feeds, and uses none, so that it stays at cluster version 2. */
async function writeUpgraded() {
  const dataDir = loadDirectory("0.4.0", "embedded", createDirectory());
  const cluster = await InProcessCluster.start(1, smallFiles, {
    dataDir,
    ports: ports.slice(0, 1),
  });
  const clerk = cluster.clerk(patient);
  await clerk.deleteRange({ prefix: "large/" });
  await clerk.transaction().put("upgraded", "yes").add("counter", 1).commit();
  const upgraded = await listKeys(clerk);
  const env = { KV_NODES: cluster.nodesFile };
  await outputOf(runInTerminal(backup, [path.join(output, "upgraded.backup")], { env }));
  await clerk.close();
  await cluster.stop(0);
  save(path.join(dataDir, "node0"), "upgraded/node0");
  return { upgraded };
}

async function writeReplica() {
  const dataDir = createDirectory();
  const stateMachine = new Journal();
  const settings = { ...smallFiles, snapshotLogBytes: 1_000 };
  const replica = await startReplica({ dataDir, stateMachine, settings });
  const propose = async (...lines: string[]): Promise<void> => {
    for (const line of lines) await replica.propose(line).catch(() => {});
  };
  await propose("first", "", "in the snapshot ".repeat(64));
  await waitForSnapshot(dataDir);
  const journalBackup = [...stateMachine.lines];
  await propose("", "in the log");
  await replica.close();
  save(dataDir, "replica");
  const file = path.join(output, "replica.backup");
  const argv = ["export", path.join(dataDir, "node0"), file, "--snapshot-only"];
  const { code, err } = await runInTerminal(data, argv);
  if (code !== 0) throw new Error(err);
  return { journal: stateMachine.lines, journalBackup };
}

/** One call at a time against a new single node, so that a replay gets the same revisions. */
async function writeClientCapture(): Promise<void> {
  const cluster = await InProcessCluster.start(1, noElections);
  const recorder = new Recorder();
  recorder.isRecording = true;
  const address = await recorder.proxy(0, cluster.nodes[0]!.port);
  const clerk = new Clerk([address], { ...patient, discover: false });
  const { revision } = await clerk.put("text", "one");
  await clerk.append("text", ", two");
  await Promise.all([1, 2, 4].map((amount) => clerk.add("counter", amount)));
  await clerk.get("text");
  await clerk.getEntry("text", { revision });
  await clerk.transaction().check("text", revision).put("text", "wrong").commit();
  const lease = await clerk.lease({ ttlMs: dayMs });
  await clerk.put("leased", "1", { lease });
  await clerk.put("expiring", "1", { ttlMs: dayMs });
  await listKeys(clerk);
  await clerk.count();
  await clerk.delete("counter");
  await new Feed(clerk, "feed").append("one");
  await clerk.setRetention({ maxAgeMs: dayMs });

  const channel = new MprpcChannel(address);
  const [store, access] = [new KeyValue_Stub(channel), new Access_Stub(channel)];
  await store.KeepAlive({ leases: [lease.id] });
  const ranges = [{ key: bytes("a"), end: bytes("z") }];
  for await (const { events } of store.Watch({ ranges, from: revision + 1, previous: true }))
    if (events.length > 0) break;
  await access.Change({
    set_user: { name: root.user, admin: true },
    add_secret: { ...root, id: bytes("token id"), is_token: true },
  });
  await store.Read({ reads: [{ key: bytes("text") }] }).catch(() => {});
  const second = new Access_Stub(new MprpcChannel(address));
  await second.Login(root);
  await second.List({});
  writeCapture(path.join(output, "client.jsonl"), recorder.calls);
  await cluster.close();
}

async function writeClerkDirectory(): Promise<void> {
  const dataDir = createDirectory();
  const cluster = await InProcessCluster.start(1, smallFiles, {
    dataDir,
    ports: ports.slice(0, 1),
  });
  await writeClerkData((clock) => cluster.clerk({ ...patient, clock }));
  await cluster.stop(0);
  save(path.join(dataDir, "node0"), "clerk/node0");
}

async function writeStubs(int64: string): Promise<void> {
  const flags = ["--format", "esm", "--int64", int64, "--out", path.join(output, "stubs", int64)];
  await outputOf(runInTerminal(gen, [...flags, "test/system/formats/stubs.proto"]));
}

const expected: Expected = {
  ...(await writeCluster()),
  ...(await writeCppMode()),
  ...(await writeEmbedded()),
  ...(await writeUpgraded()),
  ...(await writeReplica()),
};
await writeClientCapture();
await writeClerkDirectory();
for (const int64 of ["number", "bigint"]) await writeStubs(int64);
writeFileSync(path.join(output, "expected.json"), `${JSON.stringify(expected, null, 1)}\n`);
// The owner file describes a running process, and names this machine.
cpSync(output, destination, {
  recursive: true,
  filter: (file) => !/(owner|\.gitignore)$/.test(file),
});
console.log(`wrote ${destination}`);
// The proxies and some Clerks are still open.
process.exit(0);
