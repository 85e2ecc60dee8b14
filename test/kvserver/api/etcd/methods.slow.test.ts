/** Differential test of who may call each method, and of what a node still answers without a quorum. */

import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import type { ServiceError } from "@grpc/grpc-js";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import * as generated from "../../../../kvserver/api/etcd/gen/services.js";
import { statusName, type RpcStatus } from "../../../../rpc/status.js";
import { eventually } from "../../../support/eventually.js";
import { InProcessCluster, quickElections } from "../../../support/inProcessCluster.js";
import { hasTool } from "../../../support/tools.js";
import { Caller, type Outcome } from "./caller.js";
import {
  callerNames,
  grants,
  initialKeys,
  methodCases,
  ok,
  oldEtcd,
  timeout,
  type Expectation,
} from "./methodCases.js";
import { getEtcdVersion, RealEtcd } from "./realEtcd.js";

const services = Object.values(generated).filter((each) => "methods" in each);
const methods = new Map(
  services.flatMap((service) =>
    service.methods.map(({ name, kind }) => [name, { service, kind }] as const),
  ),
);
const cases = Object.entries(methodCases).map(([name, row], at) => ({
  ...row,
  name,
  at,
  method: /^\w+/.exec(name)![0],
}));
type Case = (typeof cases)[number];

/** Some of etcd's calls have no deadline, so one that is expected to time out is given up after this time. */
const maxWaitMs = 3_000;
const password = "secret";

/** The clients of one member of etcd or of this project. */
class Clients {
  readonly #address: string;
  readonly #callers = new Map<string, Caller>();

  constructor(address: string) {
    this.#address = address;
  }

  get(name: string): Caller {
    if (!this.#callers.has(name)) this.#callers.set(name, new Caller(this.#address));
    return this.#callers.get(name)!;
  }

  async must(method: string, request: object, user = "root"): Promise<object> {
    const outcome = await call(this.get(user), method, request);
    if ("reply" in outcome) return outcome.reply as object;
    throw new Error(`${method} failed: ${outcome.text}`);
  }

  async createUsers(): Promise<void> {
    for (const key of initialKeys) await this.must("Put", { key: Buffer.from(key) });
    for (const name of ["root", "ada", "vera"]) await this.must("UserAdd", { name, password });
    await this.must("RoleAdd", { name: "app" });
    for (const perm of grants) await this.must("RoleGrantPermission", { name: "app", perm });
    await this.must("UserGrantRole", { user: "ada", role: "app" });
    await this.must("UserGrantRole", { user: "root", role: "root" });
  }

  async enableAuth(): Promise<void> {
    for (const caller of this.#callers.values()) caller.token = "";
    await this.must("AuthEnable", {});
    for (const name of ["root", "ada", "vera"]) await this.get(name).login(name, password);
    this.get("invalid token").token = "invalid";
  }

  async createLease({ lease }: Case, ID: bigint): Promise<void> {
    if (lease === undefined) return;
    await this.must("LeaseGrant", { ID, TTL: 600n }, lease.grantor);
    for (const key of lease.keys) await this.must("Put", { key: Buffer.from(key + ID), lease: ID });
  }

  /** Makes the case's call as `callerNames[at]`. */
  async run(row: Case, at: number, phase: keyof Expectation): Promise<Outcome> {
    const id = BigInt(1000 + callerNames.length * row.at + at);
    if (phase === "quorum") await this.createLease(row, id);
    const user = callerNames[at] === "limited" ? (row.user ?? "ada") : callerNames[at]!;
    // An unauthenticated connection is limited to 64 calls.
    const caller = this.get(`${user} ${row.at >> 5} ${row.requiresLeader}`);
    caller.token = this.get(user).token;
    caller.requiresLeader = row.requiresLeader === true;
    const request: object = typeof row.request === "function" ? row.request(id) : row.request;
    return call(caller, row.method, request);
  }

  close(): void {
    for (const caller of this.#callers.values()) caller.close();
  }
}

/** For a stream, the outcome is its first response. */
async function call(caller: Caller, method: string, request: object): Promise<Outcome> {
  const { service, kind = "unary" } = methods.get(method)!;
  if (kind === "unary") return caller.call(service, method, request);
  const stream = caller.stream(service, method);
  stream.send(request);
  if (kind === "server_stream") stream.end();
  try {
    return { reply: await stream.next() };
  } catch (error) {
    return { status: (error as ServiceError).code, text: (error as ServiceError).details };
  } finally {
    stream.cancel();
  }
}

function summarize(outcome: Outcome): string {
  if ("reply" in outcome) {
    // A watch reports its error as text.
    const { cancel_reason: reason = ok } = outcome.reply as { cancel_reason?: string };
    const [, code, text] = /^rpc error: code = (\w+) desc = (.*)/.exec(reason) ?? [];
    if (code === undefined) return outcome.reply === "the end" ? "the end" : reason;
    const names = Array.from({ length: 17 }, (_, status) =>
      statusName(status as RpcStatus).replaceAll("_", ""),
    );
    return `${names.indexOf(code.toUpperCase())} ${text}`;
  }
  const { status, text } = outcome;
  // These depend on which member is the leader, and on which of etcd's timers fires first.
  if (/request timed out|context deadline exceeded/.test(text)) return timeout;
  return `${status} ${text.replace("bad leader transferee", "not leader")}`;
}

/** Revisions drift apart where the outcomes differ, and the other fields depend on the cluster or on time. */
const ignoredFields =
  /^(header|(create_|mod_|auth)?[rR]evision|rev|version|lease|TTL|token|watch_id|count|deleted)$/;
const describesCluster = (method: string): boolean =>
  /Cluster|Maintenance/.test(methods.get(method)!.service.name);
const toText = (outcome: Outcome): string =>
  JSON.stringify(outcome, (name, value: unknown) => {
    if (ignoredFields.test(name)) return undefined;
    if (Array.isArray(value))
      return name === "leases" ? undefined : name === "keys" ? value.map(String).toSorted() : value;
    return typeof value === "object"
      ? Object.fromEntries(Object.entries(value!).toSorted(([a], [b]) => a.localeCompare(b)))
      : value;
  });

test("every method has a case", () => {
  expect(new Set(cases.map(({ method }) => method))).toEqual(new Set(methods.keys()));
});

test("every deliberate difference is in the reference", () => {
  const reference = readFileSync("docs/reference/etcd.md", "utf8").replaceAll(/\s+/g, " ");
  const quotes = new Set(cases.flatMap(({ own }) => own ?? []).map(({ documented }) => documented));
  expect([...quotes].filter((quote) => !reference.includes(quote))).toEqual([]);
});

describe.skipIf(!hasTool("etcd"))("with authentication enabled", () => {
  let members: RealEtcd[];
  let cluster: InProcessCluster;
  let follower: number;
  let etcd: Clients;
  let own: Clients;
  let isOld: boolean;

  beforeAll(async () => {
    const version = getEtcdVersion();
    console.log(`comparing with etcd ${version}`);
    isOld = version.startsWith("3.4.");
    const flags = { "bcrypt-cost": 4, "unsafe-no-fsync": true, "strict-reconfig-check": false };
    [members, cluster] = await Promise.all([
      RealEtcd.startCluster(2, flags),
      InProcessCluster.start(3, quickElections, { etcd: true }),
    ]);
    follower = await cluster.follower();
    [etcd, own] = [new Clients(members[0]!.address), new Clients(cluster.etcdAddresses[follower]!)];
    await Promise.all([etcd, own].map((each) => each.createUsers().then(() => each.enableAuth())));
  });

  afterAll(async () => {
    for (const each of [etcd, own]) each.close();
    await Promise.all([cluster.close(), ...members.map((member) => member.stop())]);
  });

  async function expectSame(row: Case, at: number, phase: keyof Expectation): Promise<void> {
    const old = isOld ? oldEtcd[row.name] : undefined;
    const expected = {
      etcd: old === null ? ok : (old?.[phase] ?? row[phase])[at]!,
      own: (row.own?.find((each) => phase in each)?.[phase] ?? row[phase])[at]!,
    };
    const fromEtcd = [old === null ? Promise.resolve({ reply: {} }) : etcd.run(row, at, phase)];
    if (expected.etcd === timeout)
      fromEtcd.push(sleep(maxWaitMs, { status: 14, text: "request timed out" }));
    const [ofEtcd, ofOwn] = await Promise.all([Promise.race(fromEtcd), own.run(row, at, phase)]);
    const label = `${row.name}, as ${callerNames[at]}`;
    const actual = { etcd: summarize(ofEtcd), own: summarize(ofOwn) };
    expect.soft(actual, label).toEqual(expected);
    const isComparable = !describesCluster(row.method) && old === undefined;
    if (actual.etcd !== ok || actual.own !== ok || !isComparable) return;
    expect.soft(toText(ofOwn), label).toBe(toText(ofEtcd));
  }

  test("each caller gets etcd's response", async () => {
    for (const row of cases)
      for (const at of callerNames.keys()) await expectSame(row, at, "quorum");
    // The last case has disabled it.
    await Promise.all([etcd, own].map((each) => each.enableAuth()));
  });

  test("each caller gets etcd's response without a quorum", async () => {
    await Promise.all([members[1]!.stop(), cluster.stopAll(follower)]);
    for (const each of [etcd, own])
      await eventually(
        "the loss of the leader",
        async () => !("leader" in (await each.must("Status", {}))),
      );
    await Promise.all(
      cases.flatMap((row) => callerNames.map((_, at) => expectSame(row, at, "noQuorum"))),
    );
  });
});
