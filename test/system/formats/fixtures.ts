/** What the script that writes the fixtures and the tests that read them have in common. See README.md. */

import { createHash } from "node:crypto";
import { mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from "node:fs";
import path from "node:path";
import type { Readable } from "node:stream";
import { json } from "node:stream/consumers";
import { gunzipSync, gzipSync } from "node:zlib";
import type { Clerk } from "../../../clerk/index.js";
import { bytes as bytesCodec } from "../../../clerk/values/codecs.js";
import { toPromise } from "../../../cluster/requestError.js";
import type { StateMachine } from "../../../embed/index.js";
import { CommandRejectedError } from "../../../embed/machine/stateMachine.js";
import type { KvNode } from "../../../kvserver/kvNode.js";
import { escapeBytes } from "../../../lib/escape.js";
import { AccessMethods, KvMaintenanceMethods } from "../../../proto/index.js";
import { reservedPrefix } from "../../../proto/keyValue.js";
import type { MethodDescriptor } from "../../../rpc/service.js";
import { StoreClient } from "../../kvserver/requests/storeClient.js";
import { waitTimeoutMs } from "../../support/eventually.js";

export const fixturesDir = "test/system/formats/fixtures";
export const dayMs = 24 * 3_600_000;
/** The TTL of keys, which keeps running after the fixtures have been written. */
export const centuryMs = 36_500 * dayMs;
export const root = { user: "root", password: "the token of root in the format fixtures" };
export const alice = { user: "alice", password: "the password of alice" };
export const smallFiles = { segmentBytes: 65_536, diskReserveBytes: 0 };
export const patient = { timeoutMs: waitTimeoutMs, attemptTimeoutMs: waitTimeoutMs };
/** Requests carry their timeouts, so these also keep a replayed request from expiring on a busy machine. */
export const noElections = {
  heartbeatMs: 500,
  minElectionTimeoutMs: 200_000,
  maxElectionTimeoutMs: 300_000,
  requestTimeoutMs: waitTimeoutMs,
};

/** The contents of `expected.json`: what the version that wrote the fixtures read from them. */
export interface Expected {
  readonly clusterId: string;
  readonly members: readonly object[];
  readonly keys: readonly object[];
  readonly settings: object;
  /** The oldest readable revision, and one between it and the snapshot's. */
  readonly past: readonly { readonly revision: number; readonly keys: readonly object[] }[];
  /** The revision of each round's write in a session. */
  readonly sessionRevisions: Readonly<Record<string, number>>;
  readonly cppMode: Readonly<Record<string, string>>;
  readonly embedded: readonly object[];
  /** Since 0.5.0. */
  readonly upgraded?: readonly object[];
  readonly journal: readonly string[];
  readonly journalBackup: readonly string[];
}

export function readExpected(version: string): Expected {
  const file = path.join(fixturesDir, version, "expected.json");
  return JSON.parse(readFileSync(file, "utf8")) as Expected;
}

/** Larger files are mostly zeros or filler, and are stored with gzip. */
const maxPlainBytes = 16_384;

export function listFiles(directory: string): string[] {
  return readdirSync(directory, { recursive: true, encoding: "utf8" })
    .filter((name) => !/(^|[\\/])(lock\.|owner$)|\.(tmp|gitignore)$/.test(name))
    .filter((name) => statSync(path.join(directory, name)).isFile());
}

/** Copies a directory into the fixtures. */
export function saveDirectory(from: string, to: string): void {
  for (const name of listFiles(from)) {
    const bytes = readFileSync(path.join(from, name));
    if (bytes.length <= maxPlainBytes) createFile(path.join(to, name), bytes);
    else createFile(path.join(to, `${name}.gz`), gzipSync(bytes));
  }
}

/** Copies a directory out of the fixtures, and returns `to`. */
export function loadDirectory(version: string, fixture: string, to: string): string {
  const from = path.join(fixturesDir, version, fixture);
  for (const name of listFiles(from)) {
    const bytes = readFileSync(path.join(from, name));
    if (name.endsWith(".gz")) createFile(path.join(to, name.slice(0, -3)), gunzipSync(bytes));
    else createFile(path.join(to, name), bytes);
  }
  return to;
}

function createFile(file: string, bytes: Uint8Array): void {
  mkdirSync(path.dirname(file), { recursive: true, mode: 0o700 });
  writeFileSync(file, bytes, { mode: 0o600, flag: "wx" });
}

/** Converts a message to JSON, including the fields that have their default value. Long bytes become a digest. */
export function toJson(value: unknown): unknown {
  if (value instanceof Uint8Array) {
    if (value.length <= 80) return escapeBytes(value);
    return `${value.length} bytes, ${createHash("sha256").update(value).digest("hex").slice(0, 16)}`;
  }
  if (Array.isArray(value)) return value.map(toJson);
  if (typeof value !== "object" || value === null) return value;
  const fields: Record<string, unknown> = {};
  for (const name in value) {
    const field: unknown = Reflect.get(value, name);
    if (typeof field !== "function" && !name.startsWith("$")) fields[name] = toJson(field);
  }
  return fields;
}

export async function listKeys(clerk: Clerk, at?: number): Promise<object[]> {
  const keys = [];
  const list = (prefix: string) =>
    clerk.withCodec(bytesCodec).list({ prefix }, { revision: at }).toArray();
  const entries = [...(await list("")), ...(await list(reservedPrefix))];
  for (const entry of entries.toSorted((a, b) => a.keyBytes.compare(b.keyBytes))) {
    const { keyBytes, value, revision, createRevision, version, lease = null, ttlMs } = entry;
    const hasTtl = ttlMs !== undefined;
    keys.push({ key: keyBytes, value, revision, createRevision, version, lease, hasTtl });
  }
  return toJson(keys) as object[];
}

export async function listMembers(clerk: Clerk): Promise<object[]> {
  return (await clerk.members.list()).members.map(({ id, role }) => ({ id, role }));
}

/** Calls the leader as root, through any node. */
export function callAsRoot<Req, Res>(
  { server: { store } }: KvNode,
  method: MethodDescriptor<Req, Res>,
  request: Req,
): Promise<Res> {
  const { controller } = new StoreClient(store, root.user);
  return toPromise((done) => store.callLeader(method, request, controller, done));
}

/** Returns the users, the roles and the retention policy. */
export async function readClusterSettings(node: KvNode): Promise<object> {
  const access = await callAsRoot(node, AccessMethods.List, {});
  const retention = await callAsRoot(node, KvMaintenanceMethods.SetRetention, {});
  return toJson({ access, retention }) as object;
}

/** A custom state machine that lists its commands. */
export class Journal implements StateMachine<string, number> {
  readonly name = "journal";
  lines: string[] = [];

  apply(line: string): number {
    if (line === "") throw new CommandRejectedError("empty line");
    return this.lines.push(line);
  }

  snapshot(): string {
    return JSON.stringify(this.lines);
  }

  async restore(data: Readable): Promise<void> {
    this.lines = (await json(data)) as string[];
  }
}
