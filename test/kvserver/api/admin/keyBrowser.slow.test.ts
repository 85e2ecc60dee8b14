import { afterAll, beforeAll, describe, expect, it, onTestFinished } from "vitest";
import type { Overview } from "../../../../cluster/admin/apiTypes.js";
import {
  maxListed,
  type KeyPage,
  type KeyView,
  type LeaseList,
  type PrefixSize,
} from "../../../../kvserver/api/admin/storeApiTypes.js";
import { AccessMethods } from "../../../../proto/index.js";
import { OperationKind } from "../../../../proto/keyValue.js";
import { getAdminLink, toAuthorization } from "../../../support/adminLink.js";
import { bytes } from "../../../support/bytes.js";
import { eventually, waitTimeoutMs } from "../../../support/eventually.js";
import { freePorts } from "../../../support/freePorts.js";
import { InProcessCluster, quickElections } from "../../../support/inProcessCluster.js";

const base64 = (text: string): string => Buffer.from(text).toString("base64url");
const numbered = (prefix: string, count: number): string[] =>
  Array.from({ length: count }, (_, i) => `${prefix}${10_000 + i}`);

/** Starts a cluster in which node 0 has an admin port. Every user's password is "secret". */
async function start(size = 1) {
  const [port] = await freePorts(1);
  const environments = [{ KV_ADMIN_PORT: String(port) }];
  const cluster = await InProcessCluster.start(size, quickElections, { environments });
  const link = await getAdminLink(cluster.nodesFile, `http://127.0.0.1:${port}`);
  const get = (path: string, user = ""): Promise<Response> =>
    fetch(`http://127.0.0.1:${port}${path}`, {
      headers:
        user === "" ? toAuthorization(link) : { authorization: `Basic ${btoa(`${user}:secret`)}` },
    });
  const json = async <T>(path: string, user = ""): Promise<T> => {
    const response = await get(path, user);
    expect(response.status).toBe(200);
    return (await response.json()) as T;
  };
  const put = async (keys: readonly string[]): Promise<void> => {
    const clerk = cluster.clerk();
    await Promise.all(keys.map((key) => clerk.put(key, "value")));
  };
  return { cluster, get, json, put };
}

describe("with access control enabled", () => {
  let admin: Awaited<ReturnType<typeof start>>;

  beforeAll(async () => {
    admin = await start();
    await admin.put([...numbered("a-secret", 1_100), "secret/x", "team/secret", "n-secret"]);
    await admin.put(["app/a", ...numbered("app/big/", 1_100), ...numbered("app/k", 250)]);
    await admin.put(["team/ada/1", "team/ada/2", "m1"]);
    const { cluster } = admin;
    const addUser = async (name: string, prefixes: readonly string[], options = {}) => {
      const grants = prefixes.map((prefix) => ({ prefix: bytes(prefix), read: true, write: true }));
      await cluster.call(AccessMethods.Change, {
        set_role: { name, grants },
        before_admin: true,
        set_user: { name, roles: [name], ...options },
        add_secret: { user: name, id: Uint8Array.of(1), password: "secret", is_token: false },
      });
    };
    await addUser("app", ["app/"]);
    await addUser("ada", ["team/ada/", "m", "unused/"]);
    await addUser("reader", [""]);
    await addUser("root", [], { admin: true });
  });

  afterAll(() => admin.cluster.close());

  async function listPages(user: string, prefix: string): Promise<KeyPage[]> {
    const pages: KeyPage[] = [];
    for (let after: string | null = ""; after !== null; after = pages.at(-1)!.afterBase64)
      pages.push(await admin.json(`/api/keys?prefix=${base64(prefix)}&after=${after}`, user));
    return pages;
  }

  it("neither entries nor cursors reveal forbidden keys", async () => {
    expect(await listPages("app", "")).toMatchObject([
      { entries: [{ name: "app/" }], afterBase64: null, readableRanges: [{ name: "app/*" }] },
    ]);
    expect(await listPages("app", "a-")).toMatchObject([{ entries: [], afterBase64: null }]);
    const pages = await listPages("app", "app/");
    const names = pages.flatMap(({ entries }) => entries.map(({ name }) => name));
    expect(names).toEqual(["app/a", "app/big/", ...numbered("app/k", 250)]);
    expect(pages[0]!.entries[1]).toMatchObject({ keys: 1_000, bytes: 18_000 });
    expect(pages.map(({ afterBase64 }) => afterBase64)).toEqual([base64("app/k10198"), null]);
  });

  it("a partly permitted prefix counts only the permitted keys", async () => {
    const [page] = await listPages("ada", "");
    expect(page!.entries).toMatchObject([{ name: "m1" }, { name: "team/", keys: 2, bytes: 30 }]);
    expect(page!.readableRanges!.map(({ name }) => name)).toEqual(["m*", "team/ada/*", "unused/*"]);
  });

  const measure = (user: string, prefix: string, after = "") =>
    admin.json<PrefixSize>(`/api/size?prefix=${base64(prefix)}&after=${after}`, user);

  it("sizes include only permitted keys, and continue where the listing stopped", async () => {
    expect(await measure("ada", "team/")).toEqual({ keys: 2, bytes: 30, afterBase64: null });
    expect(await measure("ada", "secret/")).toEqual({ keys: 0, bytes: 0, afterBase64: null });
    expect(await measure("app", "app/big/")).toMatchObject({ keys: 1_100, bytes: 19_800 });
    const { afterBase64 } = (await listPages("app", "app/"))[0]!.entries[1] as PrefixSize;
    expect(await measure("app", "app/big/", afterBase64!)).toMatchObject({ keys: 100 });
  });

  it("a forbidden key is denied whether or not it exists", async () => {
    for (const key of ["secret/x", "secret/y"])
      expect((await admin.get(`/api/key?key=${base64(key)}`, "app")).status).toBe(403);
  });

  const list = (user: string) => admin.json<LeaseList>("/api/leases", user);

  it("users see their own leases, and administrators all of them with their owners", async () => {
    for (const [user, key] of [
      ["app", "app/leased"],
      ["ada", "m2"],
    ] as const) {
      const clerk = admin.cluster.clerk({ login: { user, password: "secret" } });
      await clerk.put(key, "", { lease: await clerk.lease({ ttlMs: waitTimeoutMs }) });
    }
    const own = { owner: "app", keys: ["app/leased"] };
    expect(await list("app")).toMatchObject({ leases: [own], omittedCount: 0, showsAll: false });
    expect(await list("reader")).toMatchObject({ leases: [], omittedCount: 0 });
    expect((await list("root")).leases).toMatchObject([own, { owner: "ada", keys: ["m2"] }]);
  });

  it("sizes and counts require read permission for all keys", async () => {
    const figures = await eventually("the keys to be counted", async () => {
      const { usage } = await admin.json<Overview>("/api/overview", "reader");
      const values = new Map(usage.map(({ name, value }) => [name, value]));
      return values.get("Keys")! > 2_000 && values;
    });
    expect(figures.get("Data")).toBeGreaterThan(0);
    const brief = await admin.json<Overview>("/api/overview", "app");
    expect(brief).toMatchObject({ isBrief: true, leader: 0, nodes: [{ diskFreeBytes: null }] });
    expect(brief.usage).toEqual([]);
    expect(new Set(Object.values(brief.rates))).toEqual(new Set([null]));
    const events = (await admin.get("/api/events", "app")).body!.getReader();
    expect(Buffer.from((await events.read()).value ?? []).toString()).toContain('"usage":[]');
    await events.cancel();
    for (const path of ["/metrics", "/api/series", "/api/timeline", "/api/forecast"]) {
      const responses = await Promise.all(["", "app", "reader"].map((u) => admin.get(path, u)));
      expect(responses.map(({ status }) => status)).toEqual([401, 403, 200]);
    }
  });
});

it("shows a key's latest 50 versions, truncated, as far as they have not been compacted", async () => {
  const { cluster, json } = await start();
  onTestFinished(() => cluster.close());
  for (let byte = 140; byte < 200; byte++)
    await cluster.write({ operations: [{ key: bytes("x"), value: Buffer.alloc(20_000, byte) }] });
  const path = `/api/key?key=${base64("x")}`;
  const { history, revision } = await json<KeyView>(path);
  expect(history!.map(({ value }) => value!.slice(0, 4))).toEqual(
    Array.from({ length: 50 }, (_, i) => `\\x${(199 - i).toString(16)}`),
  );
  expect(history!.every(({ isTruncated }) => isTruncated)).toBe(true);
  await cluster.write({ operations: [{ kind: OperationKind.compact, number: revision - 2 }] });
  const compacted = await json<KeyView>(path);
  expect(compacted.history!.map((version) => revision - version.revision)).toEqual([0, 1, 2]);
  expect(compacted.historyFloor).toBe(revision - 2);
});

it("shows every byte of a binary key or value, and omits only a character that truncation has split", async () => {
  const { cluster, json } = await start();
  onTestFinished(() => cluster.close());
  const values = [Uint8Array.of(0, 200), bytes("\uFEFFa"), bytes("€".repeat(30_000))];
  const keys = [Uint8Array.of(97, 0xc3), Uint8Array.of(97, 0xc4), bytes("b")];
  await cluster.write({ operations: keys.map((key, at) => ({ key, value: values[at]! })) });
  const { entries } = await json<KeyPage>("/api/keys");
  expect(entries.map(({ name }) => name)).toEqual(["a\\xc3", "a\\xc4", "b"]);
  const views = await Promise.all(
    keys.map((key) => json<KeyView>(`/api/key?key=${Buffer.from(key).toString("base64url")}`)),
  );
  expect(views.map(({ value }) => value)).toEqual(["\\x00\\xc8", "\uFEFFa", "€".repeat(21_845)]);
});

it("marks the holders whose values exceed the size of one read", async () => {
  const { cluster, json } = await start();
  onTestFinished(() => cluster.close());
  const clerk = cluster.clerk();
  for (const name of ["a", "b", "c"]) await clerk.election(name).campaign(name.repeat(200_000));
  const { leases } = await json<LeaseList>("/api/leases");
  const values = leases.flatMap(({ locks }) => locks.map(({ holder }) => holder!.value));
  expect(values).toEqual(["a".repeat(200), null, null]);
});

it("marks the leases that have only reserved keys", async () => {
  const { cluster, json } = await start();
  onTestFinished(() => cluster.close());
  const clerk = cluster.clerk();
  for (const keys of [[".mprpc/a", ".mprpc/b"], [".mprpc/c", "own"], [".mprpc"], []]) {
    const lease = await clerk.lease({ ttlMs: waitTimeoutMs });
    for (const key of keys) await clerk.put(key, "", { lease });
  }
  const { leases } = await json<LeaseList>("/api/leases");
  expect(leases.map((lease) => lease.hasOnlyReservedKeys)).toEqual([true, false, false, false]);
});

it("omits the watchers of reserved keys before those of the application", async () => {
  const { cluster, json } = await start();
  onTestFinished(() => cluster.close());
  const clerk = cluster.clerk();
  const watch = (...prefixes: string[]): void => {
    const ranges = prefixes.map((prefix) => ({ prefix }));
    clerk
      .watchRange(ranges)
      .next()
      .catch(() => {});
  };
  const list = async () => (await json<LeaseList>("/api/leases")).watchers;
  for (const prefix of numbered(".mprpc/", maxListed.watchers)) watch(prefix);
  await eventually("a full list", async () => (await list()).length === maxListed.watchers);
  watch(".mprpc/a", "own/");
  await eventually("the application's watcher to come first", async () => {
    const { ranges, lagRevisions } = (await list())[0]!;
    return ranges.includes("own/*") && lagRevisions === 0;
  });
  expect(await list()).toHaveLength(maxListed.watchers);
});

it("serves keys and their history without a leader", async () => {
  const { cluster, get, json, put } = await start(3);
  onTestFinished(() => cluster.close());
  await put(["x", "x"]);
  const path = `/api/key?key=${base64("x")}`;
  await eventually("both versions", async () => {
    return ((await (await get(path)).json()) as KeyView).version === 2;
  });
  await cluster.stopAll(0);
  await eventually("the loss of the leader", async () => (await get("/readyz")).status === 503);
  expect((await json<KeyPage>("/api/keys")).entries).toMatchObject([{ name: "x" }]);
  expect((await json<KeyView>(path)).history).toHaveLength(2);
});

it("groups keys at both colons and slashes", async () => {
  const { cluster, json, put } = await start();
  onTestFinished(() => cluster.close());
  await put([...numbered("cart:", 300), "page:/a/1", "page:/b", "session/a:1"]);
  expect((await json<KeyPage>("/api/keys")).entries).toMatchObject([
    { name: "cart:", keys: 300, bytes: 4_500 },
    { name: "page:", keys: 2 },
    { name: "session/", keys: 1 },
  ]);
  expect(await json<KeyPage>(`/api/keys?prefix=${base64("session/a:")}`)).toMatchObject({
    breadcrumbs: [{ name: "session/" }, { name: "a:" }],
    entries: [{ kind: "key", name: "session/a:1" }],
  });
});
