import { once } from "node:events";
import { Etcd3 } from "etcd3";
import { afterAll, beforeAll, expect, test } from "vitest";
import { AuthDescriptor } from "../../../../kvserver/api/etcd/gen/services.js";
import { InProcessCluster } from "../../../support/inProcessCluster.js";
import { Caller } from "./caller.js";

let cluster: InProcessCluster;
let client: Etcd3;

beforeAll(async () => {
  cluster = await InProcessCluster.start(3, {}, { etcd: true });
  client = new Etcd3({ hosts: [...cluster.etcdAddresses] });
});
afterAll(async () => {
  client.close();
  await cluster.close();
});

test("the npm package etcd3 puts, gets, lists and deletes", async () => {
  await client.put("users/ada").value("1815");
  await client.put("users/grace").value("1906");
  expect(await client.get("users/ada").number()).toBe(1815);
  expect(await client.getAll().prefix("users/").strings()).toEqual({
    "users/ada": "1815",
    "users/grace": "1906",
  });
  await client.delete().all();
  expect(await client.get("users/ada")).toBeNull();
});

function create(): Promise<{ succeeded: boolean }> {
  return client.if("a", "Create", "==", 0).then(client.put("a").value("new")).commit();
}

test("etcd3 transactions compare, and their writes are visible to a Clerk", async () => {
  expect((await create()).succeeded).toBe(true);
  expect((await create()).succeeded).toBe(false);
  expect(await cluster.clerk().get("a")).toBe("new");
});

test("etcd3 watches, leases, locks and elections work", async () => {
  const watcher = await client.watch().prefix("w/").create();
  const received = new Promise<string>((resolve) =>
    watcher.on("put", ({ key, value }) => resolve(`${key.toString()}=${value.toString()}`)),
  );
  const lease = client.lease(60);
  await lease.put("w/1").value("a");
  expect(await received).toBe("w/1=a");
  await watcher.cancel();
  await lease.revoke();
  expect(await client.get("w/1")).toBeNull();

  const lock = await client.lock("only one").acquire();
  await expect(client.lock("only one").acquire()).rejects.toThrow("lock");
  await lock.release();

  const campaign = client.election("boss").campaign("me");
  await once(campaign, "elected");
  expect(await client.election("boss").leader()).toBe("me");
  await campaign.resign();
});

test("with auth enabled, a client logs in and has its user's permissions on every node", async () => {
  const caller = new Caller(cluster.etcdAddresses[0]!);
  const change = async (method: string, request: object): Promise<void> => {
    expect(await caller.call(AuthDescriptor, method, request)).toHaveProperty("reply");
  };
  await change("RoleAdd", { name: "own" });
  const [key, range_end] = ["own/", "own0"].map((text) => Buffer.from(text));
  await change("RoleGrantPermission", { name: "own", perm: { permType: 2, key, range_end } });
  for (const name of ["ada", "root"]) await change("UserAdd", { name, password: "secret" });
  await change("UserGrantRole", { user: "ada", role: "own" });
  await change("UserGrantRole", { user: "root", role: "root" });
  await change("AuthEnable", {});
  caller.close();

  await expect(client.get("own/a")).rejects.toThrow("user name is empty");
  const auth = { username: "ada", password: "secret" };
  const ada = new Etcd3({ hosts: [...cluster.etcdAddresses], auth });
  const watcher = await ada.watch().prefix("own/").create();
  const received = once(watcher, "put");
  // The client balances calls across the nodes round-robin.
  for (let i = 0; i < cluster.etcdAddresses.length; i++) await ada.put(`own/${i}`).value("1");
  await received;
  await expect(ada.put("other").value("1")).rejects.toThrow("permission denied");
  await expect(ada.watch().key("other").create()).rejects.toThrow("permission denied");
  ada.close();
});
