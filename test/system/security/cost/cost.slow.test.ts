import { randomBytes, randomInt } from "node:crypto";
import { connect } from "node:http2";
import { setTimeout as sleep } from "node:timers/promises";
import protobuf from "protobufjs";
import descriptor from "protobufjs/ext/descriptor.js";
import { expect, test, vi } from "vitest";
import * as adminServer from "../../../../cluster/admin/http/adminServer.js";
import {
  PendingRequests,
  type PendingRequest,
} from "../../../../cluster/replica/pendingRequests.js";
import { History } from "../../../../kvserver/mvcc/history.js";
import { ResultMemory } from "../../../../kvserver/requests/resultMemory.js";
import { MiB } from "../../../../lib/bytes.js";
import { AccessMethods, KeyValueMethods, KvMaintenanceMethods } from "../../../../proto/index.js";
import { Outcome } from "../../../../proto/keyValue.js";
import { replicated } from "../../../../proto/limits.js";
import { callServerStream } from "../../../../rpc/messageStream.js";
import type { MprpcChannel } from "../../../../rpc/mprpcChannel.js";
import { RpcProvider } from "../../../../rpc/rpcProvider.js";
import { streamsReplies, type Codec, type MethodDescriptor } from "../../../../rpc/service.js";
import { RpcError, RpcStatus } from "../../../../rpc/status.js";
import { callUnary } from "../../../../rpc/stub.js";
import { Caller } from "../../../kvserver/api/etcd/caller.js";
import { getAdminLink, toAuthorization } from "../../../support/adminLink.js";
import { eventually, waitTimeoutMs } from "../../../support/eventually.js";
import { closeAfterTest, startNodes } from "../../../support/fixtures.js";
import { Prng } from "../../../support/prng.js";
import { intercept, Meter } from "./meter.js";
import {
  createData,
  createHistory,
  maxRequestBytes,
  RequestGenerator,
  revokeLeases,
} from "./requests.js";

/** The cost fuzzer: see docs/evidence/verification.md. */

/** COST_RUNS selects random seeds, and COST_SEED replays one. */
const runs = process.env["COST_SEED"] === undefined ? Number(process.env["COST_RUNS"] ?? 0) : 0;
const seeds =
  runs > 0
    ? Array.from({ length: runs }, () => randomInt(2 ** 31))
    : [Number(process.env["COST_SEED"] ?? 1)];
/** Calls with lists or ranges, in addition to one call of every method as every user. */
const extraCalls = Number(process.env["COST_CALLS"] ?? 40);

const limits = { maxRequestBytes, maxKeysPerRequest: 40_000, maxResultBytes: 16 * MiB };
/** In the units of `Meter`. A tick has a budget of 1,000, and may overrun it by validating one request. */
const maxTickWork = 7_000;
/** A key may be visited several times: to evaluate a write, to apply it, and to deliver it. */
const maxCallWork = 10 * limits.maxKeysPerRequest;
/** Results, the history and the log, which the in-process client's own buffers add to. */
const maxBytes = 128 * MiB;

const retention = { max_age_ms: 3_600_000, max_bytes: replicated.initialHistoryBytes };

const weights: Record<string, number> = {
  Write: 6,
  Read: 4,
  Txn: 6,
  Range: 2,
  Watch: 1,
  DeleteRange: 1,
};
const users = ["", "limited", "root"];
const password = randomBytes(32).toString("hex");
/** Like etcd, the Lock and Election services report ordinary errors as UNKNOWN. */
const uncleanStatus =
  /^(INTERNAL|DATA_LOSS|DEADLINE_EXCEEDED|HTTP 500|UNKNOWN(?!: (etcdserver|election|mutex):))/;
const raw: Codec<unknown> = {
  encode: (bytes, writer) => void writer.raw(bytes as Uint8Array),
  decode: () => ({}),
};

/** A user's connections to the front ends. */
interface Client {
  readonly user: string;
  readonly channel: MprpcChannel;
  readonly etcdAddress: string;
  readonly token: string;
}

/** A method of a front end. */
interface Target {
  readonly name: string;
  /** How often the method is picked for additional calls. */
  readonly weight: number;
  /** Generates a request. The result sends it, and resolves to the call's status and error message. */
  prepare(generator: RequestGenerator): (client: Client, isOver: Promise<void>) => Promise<string>;
  /** Whether a call may stay open. */
  readonly waits: boolean;
}

test.each(seeds)(
  "no request exceeds the budgets of work and memory (COST_SEED=%d)",
  async (seed) => {
    const providers = new Set<RpcProvider>();
    intercept(RpcProvider.prototype, "notifyService", (_, __, self) => void providers.add(self));
    const paths: string[] = [];
    const { servePages } = adminServer;
    vi.spyOn(adminServer, "servePages").mockImplementation((pages, ...others) => {
      paths.push(...Object.keys(pages).filter((path) => path !== "*"));
      return servePages(pages, ...others);
    });
    const findLeaks = trackResources();
    const meter = new Meter(maxBytes);
    // A snapshot does more work per tick when the disk is slow, so it would make the counts depend on timing.
    const cluster = await startNodes(
      1,
      { ...limits, adminPort: -1, snapshotLogBytes: -1 },
      { etcd: true },
    );
    const { server: kvServer, adminPort } = cluster.node(0);
    cluster.node(0).onFailure = (error) => failures.push(`the node failed: ${error.stack}`);
    vi.mocked(adminServer.servePages).mockRestore();
    expect(paths).toContain("/api/events");
    const [main, etcd] = providers;
    const link = await getAdminLink(cluster.nodesFile, `http://127.0.0.1:${adminPort}`);
    const targets = [
      ...listMethods(main!, callMprpc),
      ...listMethods(etcd!, callGrpc),
      ...paths.map((path) => toHttpTarget(link, path)),
    ];

    const logIn = async (user: string): Promise<Client> => {
      const channel = cluster.connect(0, { callTimeoutMs: Infinity });
      const etcdAddress = cluster.etcdAddresses[0]!;
      const caller = closeAfterTest(new Caller(etcdAddress));
      if (user !== "") await callUnary(channel, AccessMethods.Login, { user, password });
      if (user !== "") await caller.login(user, password);
      return { user, channel, etcdAddress, token: caller.token };
    };
    let clients: Client[] = [];
    let [pastRevision, fullSize] = [0, Infinity];
    /** Undoes what earlier requests did to the users, the alarms, the retention and the data. */
    const restore = async (): Promise<void> => {
      if (!kvServer.access.users.isAuthEnabled) {
        for (const change of createAccessChanges())
          await cluster.call(AccessMethods.Change, change);
        clients = await Promise.all(users.map(logIn));
      }
      const root = clients[2]!.channel;
      for (const alarm of kvServer.raft.committedMembers.alarms ?? [])
        await callUnary(root, KvMaintenanceMethods.SetAlarm, { ...alarm, is_raised: false });
      const { data } = kvServer.machine;
      if (data.size > fullSize * 0.6 && data.floor <= pastRevision) return;
      await callUnary(root, KvMaintenanceMethods.SetRetention, retention);
      await write(root, [revokeLeases()]);
      // As the limited user, who must own the leases in order to use them.
      await write(clients[1]!.channel, createData());
      pastRevision = data.revision;
      await write(root, createHistory());
      expect(data.floor, "the history is retained").toBeLessThanOrEqual(pastRevision);
      fullSize = data.size;
      meter.resetMemory();
    };

    const prng = new Prng(seed);
    const expensive = targets.flatMap((target) => Array<Target>(target.weight).fill(target));
    const calls = [
      ...targets.flatMap((target) => users.map((_, user) => ({ target, user }))),
      ...Array.from({ length: extraCalls }, () => ({
        target: prng.pick(expensive),
        user: prng.pick([0, 1, 1, 1, 1, 2, 2, 2, 2]),
      })),
    ];
    const failures: string[] = [];
    for (const [at, { target, user }] of calls.entries()) {
      await restore();
      const send = target.prepare(new RequestGenerator(prng.fork(), pastRevision));
      const copies = target.weight > 0 && prng.chance(0.1) ? 8 : 1;
      meter.take();
      const isOver = target.waits
        ? meter.whenIdle()
        : sleep(waitTimeoutMs, undefined, { ref: false });
      const statuses = await Promise.all(
        Array.from({ length: copies }, () => send(clients[user]!, isOver)),
      );
      const getLeaks = (): string[] => findLeaks(kvServer.watches.watchers.length);
      await eventually("cleanup", async () => getLeaks().length === 0, 20_000).catch(() => {});
      const { work, tickWork, bytes } = meter.take();
      const problems = [
        ...getLeaks().map((leak) => `leaked ${leak}`),
        statuses.find((status) => uncleanStatus.test(status)),
        !target.waits && statuses.includes("open") && "no reply",
        tickWork > maxTickWork && `${tickWork} units of work in one tick`,
        work > copies * maxCallWork && `${work} units of work`,
        bytes > maxBytes && `${bytes} bytes of buffers`,
      ].filter(Boolean);
      if (problems.length > 0)
        failures.push(`call ${at}, ${target.name} as "${users[user]}": ${problems.join(", ")}`);
    }
    expect(failures).toEqual([]);
  },
);

async function write(channel: MprpcChannel, batches: Iterable<object[]>): Promise<void> {
  for (const operations of batches) {
    const reply = await callUnary(channel, KeyValueMethods.Write, { operations });
    expect(reply.outcome).toBe(Outcome.ok);
  }
}

function* createAccessChanges(): Generator<object> {
  const grants = ["a", "b", "c", "d", "e", "f"].map((prefix) => ({
    prefix: Buffer.from(prefix),
    read: true,
    write: true,
  }));
  yield {
    set_role: { name: "limited", grants },
    set_user: { name: "limited", roles: ["limited"] },
    before_admin: true,
  };
  yield { set_user: { name: "root" } };
  for (const user of users.slice(1))
    yield { add_secret: { user, id: Buffer.from(user), password, is_token: true } };
  yield { set_user: { name: "root", admin: true } };
}

/** Returns a function that lists what requests still hold. */
function trackResources(): (watches: number) => string[] {
  const pins = new Set<unknown>();
  intercept(History.prototype, "pin", (unpin) => {
    pins.add(unpin);
    return () => {
      pins.delete(unpin);
      unpin();
    };
  });
  let requests: PendingRequest[] = [];
  intercept(PendingRequests.prototype, "add", (request) => void requests.push(request));
  let memory = new ResultMemory(limits.maxResultBytes);
  intercept(ResultMemory.prototype, "open", (_, __, self) => void (memory = self));
  return (watches) => {
    requests = requests.filter(({ isFinished }) => !isFinished);
    const reservation = memory.open({ protocolVersion: 2, peer: "test" });
    const results = Number(!reservation.reserve(2 * limits.maxResultBytes));
    reservation.release();
    const held = { pins: pins.size, requests: requests.length, results, watches };
    return Object.entries(held).flatMap(([name, count]) => (count > 0 ? [name] : []));
  };
}

// --- front ends. A call that is still open when `isOver` resolves is canceled, and has the status "open".

type Transport = (
  path: string,
  method: MethodDescriptor,
  request: Uint8Array,
  client: Client,
  isOver: Promise<void>,
) => Promise<string>;

function listMethods(provider: RpcProvider, call: Transport): Target[] {
  return provider.services.flatMap(({ fullName, methods, schema }) => {
    const { file } = descriptor.FileDescriptorSet.decode(schema!);
    const service = protobuf.Root.fromDescriptor({ file }, { keepCase: true })
      .resolveAll()
      .lookupService(fullName);
    return methods.map((method): Target => {
      const type = service.methods[method.name]!.resolvedRequestType!;
      const name = `/${fullName}/${method.name}`;
      return {
        name,
        weight: weights[method.name] ?? 0,
        waits: method.waits === true || streamsReplies(method),
        prepare(generator) {
          const request = generator.encode(type);
          return (client, isOver) => call(name, method, request, client, isOver);
        },
      };
    });
  });
}

const getStatusName = (code: number): string =>
  Object.entries(RpcStatus).find(([, value]) => value === code)![0];

const callMprpc: Transport = async (_path, original, request, { channel, user }, isOver) => {
  const method = { ...original, request: raw, response: raw };
  const abort = new AbortController();
  void isOver.then(() => abort.abort());
  const options = { signal: abort.signal };
  try {
    if (!streamsReplies(method)) await callUnary(channel, method, request, options);
    else for await (const _ of callServerStream(channel, method, request, options));
    return "OK";
  } catch (error) {
    if (!(error instanceof RpcError)) throw error;
    return abort.signal.aborted ? "open" : `${getStatusName(error.status)}: ${error.message}`;
  } finally {
    // A failed login ends the connection's previous one.
    if (method.name === "Login" && user !== "")
      await callUnary(channel, AccessMethods.Login, { user, password });
  }
};

const callGrpc: Transport = (path, { kind }, request, { etcdAddress, token }, isOver) =>
  new Promise((resolve) => {
    // Node.js discards the response while more than `maxSessionMemory` megabytes wait to be sent.
    const session = connect(`http://${etcdAddress}`, { maxSessionMemory: 1024 });
    session.on("error", () => {});
    const headers = { ":method": "POST", ":path": path, "content-type": "application/grpc" };
    const stream = session.request({ ...headers, te: "trailers", ...(token && { token }) });
    const prefix = Buffer.alloc(5);
    prefix.writeUInt32BE(request.length, 1);
    for (let count = kind === "bidi_stream" ? 4 : 1; count > 0; count--)
      for (const part of [prefix, request]) stream.write(part);
    if (kind !== "bidi_stream") stream.end();
    const finish = (status: string): void => {
      resolve(status);
      session.destroy();
    };
    const read = ({
      "grpc-status": code,
      "grpc-message": text = "",
    }: Record<string, unknown>): void => {
      if (code !== undefined) finish(`${getStatusName(Number(code))}: ${String(text)}`);
    };
    stream.on("response", read).on("trailers", read).resume();
    stream.on("error", (error) => finish(`UNKNOWN: ${String(error)}`));
    void isOver.then(() => finish("open"));
  });

function toHttpTarget(link: string, path: string): Target {
  return {
    name: path,
    weight: 0,
    waits: path === "/api/events",
    prepare(generator) {
      const param = (name: string): string =>
        `${name}=${generator.key().subarray(0, 2000).toString("base64url")}`;
      const url = `${new URL(link).origin}${path}?${["key", "prefix", "after"].map(param).join("&")}`;
      return async ({ user }, isOver) => {
        const abort = new AbortController();
        void isOver.then(() => abort.abort());
        const headers =
          user === ""
            ? toAuthorization(link)
            : { authorization: `Basic ${btoa(`${user}:${password}`)}` };
        return fetch(url, { headers, signal: abort.signal })
          .then(async (response) => `HTTP ${response.status}: ${await response.text()}`)
          .catch((error: unknown) => (abort.signal.aborted ? "open" : `UNKNOWN: ${String(error)}`));
      };
    },
  };
}
