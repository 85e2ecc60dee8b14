/** Differential tests: the same requests go to etcd and to a node, and the responses must match. */

import { afterAll, beforeAll, describe, expect, test } from "vitest";
import {
  ElectionDescriptor,
  KVDescriptor,
  LeaseDescriptor,
  LockDescriptor,
  WatchDescriptor,
} from "../../../../kvserver/api/etcd/gen/services.js";
import { latin1Bytes } from "../../../support/bytes.js";
import { InProcessCluster } from "../../../support/inProcessCluster.js";
import { Prng } from "../../../support/prng.js";
import { hasTool } from "../../../support/tools.js";
import { Caller, type Outcome, type Stream } from "./caller.js";
import { leases, RandomRequests, type RandomRequest } from "./randomRequests.js";
import { getEtcdVersion, RealEtcd } from "./realEtcd.js";

const seed = Number(process.env.ETCD_SEED ?? 1);
const requestCount = Number(process.env.ETCD_REQUESTS ?? 300);

describe.skipIf(!hasTool("etcd"))("etcd clients", () => {
  let etcd: RealEtcd;
  let cluster: InProcessCluster;
  /** For etcd and for a follower. */
  let callers: Caller[];
  /** For each of the three nodes. */
  let nodes: Caller[];
  const random = new RandomRequests(new Prng(seed));

  beforeAll(async () => {
    console.log(`comparing with etcd ${getEtcdVersion()}`);
    [etcd, cluster] = await Promise.all([
      RealEtcd.start(),
      InProcessCluster.start(3, {}, { etcd: true }),
    ]);
    nodes = cluster.etcdAddresses.map((address) => new Caller(address));
    callers = [new Caller(etcd.address), nodes[await cluster.follower()]!];
  });

  afterAll(async () => {
    for (const caller of [callers[0]!, ...nodes]) caller.close();
    await Promise.all([etcd.stop(), cluster.close()]);
  });

  test(`get the same responses to random requests (ETCD_SEED=${seed})`, async () => {
    for (let i = 0; i < requestCount; i++) {
      const { service, method, request } = random.next();
      const responses = [callers[0]!, nodes[i % 3]!].map((caller) =>
        caller.call(service, method, request),
      );
      const [ofEtcd, own] = await Promise.all(responses);
      expectSame(i, { method, request }, own!, ofEtcd!);
      random.revision = Math.max(random.revision, revisionOf(ofEtcd!));
    }
  });

  test("get responses to concurrent requests that etcd gives to the same requests in revision order", async () => {
    for (const ID of leases)
      await inBoth((caller) => caller.call(LeaseDescriptor, "LeaseGrant", { ID, TTL: 1000n }));
    const history: (RandomRequest & { readonly response: Outcome })[] = [];
    const runClient = async (caller: Caller): Promise<void> => {
      while (history.length < requestCount / 2) {
        const sent = random.nextWithinHistory();
        const minRevision = random.revision;
        const response = await caller.call(sent.service, sent.method, sent.request);
        // An error has no revision. If its request had an effect, the replay diverges.
        if (!("reply" in response)) continue;
        expect(revisionOf(response)).toBeGreaterThanOrEqual(minRevision);
        random.revision = Math.max(random.revision, revisionOf(response));
        history.push({ ...sent, response });
      }
    };
    await Promise.all([...nodes, ...nodes, ...nodes].map(runClient));
    // At each revision, the write that created it comes first.
    const getPosition = ({ method, response }: (typeof history)[number]): number => {
      const hasWritten =
        method === "Put" || /"response_put"|"deleted"/.test(JSON.stringify(response));
      return revisionOf(response) + (hasWritten ? 0 : 0.5);
    };
    const positions = new Map(history.map((call) => [call, getPosition(call)]));
    history.sort((a, b) => positions.get(a)! - positions.get(b)!);
    for (const [i, { service, method, request, response }] of history.entries()) {
      const ofEtcd = await callers[0]!.call(service, method, request);
      expectSame(i, { method, request }, response, ofEtcd);
    }
  });

  /** Runs the same scenario against etcd and the node, and returns both results. */
  async function inBoth(converse: (caller: Caller) => Promise<unknown>): Promise<unknown[]> {
    return Promise.all(callers.map(converse));
  }

  test("see the same events in a watch", async () => {
    const [ofEtcd, own] = await inBoth(async (caller) => {
      const watch = caller.stream(WatchDescriptor, "Watch");
      const all = { key: latin1Bytes("w/"), range_end: latin1Bytes("w0"), prev_kv: true };
      const responses: unknown[] = [];
      const receive = async (count = 1): Promise<void> => {
        for (; count > 0; count--) responses.push(await watch.next());
      };
      watch.send({ create_request: all });
      await receive();
      await put(caller, "w/1", "a");
      await receive();
      await put(caller, "w/1", "b");
      await receive();
      const operations = [
        { request_put: { key: latin1Bytes("w/2"), value: latin1Bytes("c") } },
        { request_delete_range: { key: latin1Bytes("w/1") } },
      ];
      await caller.call(KVDescriptor, "Txn", { success: operations });
      await receive();
      // Replay the same events from the history, filtering out puts.
      const first = (responses[1] as { header: { revision: number } }).header.revision;
      const start_revision = BigInt(first);
      watch.send({ create_request: { ...all, start_revision, watch_id: 7n } });
      await receive(2);
      watch.send({ create_request: { ...all, start_revision, filters: [0] } });
      await receive(2);
      watch.send({ progress_request: {} });
      await receive();
      watch.send({ cancel_request: { watch_id: 7n } });
      await receive();
      // Invalid watch requests.
      watch.send({ create_request: { key: latin1Bytes("b"), range_end: latin1Bytes("a") } });
      watch.send({ create_request: { ...all, watch_id: 1n } });
      await receive(2);
      await caller.call(KVDescriptor, "Compact", { revision: start_revision + 2n });
      watch.send({ create_request: { ...all, start_revision, watch_id: 8n } });
      await receive(2);
      watch.end();
      return responses;
    });
    expect(own).toEqual(ofEtcd);
  });

  test("see the same behavior for leases, locks and elections", async () => {
    const [ofEtcd, own] = await inBoth(async (caller) => {
      const responses: unknown[] = [];
      const sendRequest = async (...question: Parameters<Caller["call"]>): Promise<void> => {
        responses.push(await caller.call(...question));
      };
      for (const ID of [21n, 22n])
        await sendRequest(LeaseDescriptor, "LeaseGrant", { ID, TTL: 100n });
      const renewals = caller.stream(LeaseDescriptor, "LeaseKeepAlive");
      for (const ID of [21n, 99n]) {
        renewals.send({ ID });
        responses.push(await renewals.next());
      }
      renewals.end();
      responses.push(await renewals.next());
      const name = latin1Bytes("lock");
      await sendRequest(LockDescriptor, "Lock", { name, lease: 21n });
      const second = caller.call(LockDescriptor, "Lock", { name, lease: 22n });
      await caller.untilThere("lock/16");
      await sendRequest(LockDescriptor, "Unlock", { key: latin1Bytes("lock/15") });
      responses.push(await second);
      const election = { name: latin1Bytes("election"), value: latin1Bytes("me") };
      await sendRequest(ElectionDescriptor, "Leader", election);
      await sendRequest(ElectionDescriptor, "Campaign", { ...election, lease: 21n });
      await sendRequest(ElectionDescriptor, "Leader", election);
      await sendRequest(ElectionDescriptor, "Proclaim", election);
      await sendRequest(LeaseDescriptor, "LeaseRevoke", { ID: 21n });
      await sendRequest(ElectionDescriptor, "Leader", election);
      return responses;
    });
    expect(own).toEqual(ofEtcd);
  });

  test("get the same errors", async () => {
    const name = latin1Bytes("refused");
    const key = latin1Bytes("key");
    const requests = [
      [LockDescriptor, "Lock", { name, lease: 404n }],
      [ElectionDescriptor, "Campaign", { name, lease: 404n, value: name }],
      [LockDescriptor, "Unlock", {}],
      [LockDescriptor, "Unlock", { key }],
    ] as const;
    const [ofEtcd, own] = await inBoth(async (caller) => {
      const responses: unknown[] = [];
      for (const [service, method, request] of requests)
        responses.push({ method, response: await caller.call(service, method, request) });
      return responses;
    });
    expect(own).toEqual(ofEtcd);
  });

  test("observe each value that an election leader proclaims", async () => {
    const values = Array.from({ length: 20 }, (_, i) => `value ${i}`);
    const reported = await inBoth(async (caller) => {
      const lease = 31n;
      await caller.call(LeaseDescriptor, "LeaseGrant", { ID: lease, TTL: 100n });
      const name = latin1Bytes("observed");
      const observer = caller.stream(ElectionDescriptor, "Observe");
      observer.send({ name });
      observer.end();
      const won = await caller.call(ElectionDescriptor, "Campaign", { name, lease, value: name });
      const { key, rev } = (won as Won).reply.leader;
      const leader = { name, lease, key: latin1Bytes(key), rev: BigInt(rev) };
      const proclaim = (value: string): Promise<Outcome> =>
        caller.call(ElectionDescriptor, "Proclaim", { leader, value: latin1Bytes(value) });
      const received = [await valueFrom(observer)];
      await Promise.all(values.map(proclaim));
      await proclaim("last");
      while (received.at(-1) !== "last") received.push(await valueFrom(observer));
      return received.toSorted();
    });
    const all = ["observed", ...values, "last"].toSorted();
    expect(reported).toEqual([all, all]);
  });
});

function expectSame(
  i: number,
  { method, request }: Omit<RandomRequest, "service">,
  own: Outcome,
  ofEtcd: Outcome,
): void {
  for (const outcome of [own, ofEtcd])
    if ("reply" in outcome) normalize(request, outcome.reply as Reply);
  expect({ i, method, response: own }).toEqual({ i, method, response: ofEtcd });
}

interface Request {
  readonly keys_only?: boolean;
  readonly success?: readonly Record<string, Request>[];
  readonly failure?: readonly Record<string, Request>[];
}

interface Reply {
  TTL?: number;
  readonly grantedTTL?: number;
  readonly keys?: string[];
  readonly kvs?: { lease?: number }[];
  readonly succeeded?: boolean;
  readonly responses?: readonly Record<string, Reply>[];
}

/** Removes from a reply what depends on timing, on the order of a Go map, or on etcd's version. */
function normalize(request: Request, reply: Reply): void {
  if (reply.grantedTTL !== undefined) reply.TTL = Math.ceil(reply.TTL! / 500) * 500;
  reply.keys?.sort();
  // With `keys_only`, etcd 3.4 reports the lease, as we do, and etcd 3.7 does not.
  if (request.keys_only === true) for (const kv of reply.kvs ?? []) delete kv.lease;
  const operations = reply.succeeded === true ? request.success : request.failure;
  for (const [at, response] of (reply.responses ?? []).entries())
    normalize(Object.values(operations![at]!)[0]!, Object.values(response)[0]!);
}

interface Won {
  readonly reply: { readonly leader: { readonly key: string; readonly rev: number } };
}

async function valueFrom(observer: Stream): Promise<string> {
  const { kv } = (await observer.next()) as { kv: { value: string } };
  return kv.value;
}

function put(caller: Caller, key: string, value: string): Promise<Outcome> {
  return caller.call(KVDescriptor, "Put", { key: latin1Bytes(key), value: latin1Bytes(value) });
}

function revisionOf(outcome: Outcome): number {
  const { reply } = outcome as { reply?: { header?: { revision?: number } } };
  return reply?.header?.revision ?? 0;
}
