import { expect, test } from "vitest";
import {
  AuthDescriptor,
  MaintenanceDescriptor,
} from "../../../../kvserver/api/etcd/gen/services.js";
import type { Outcome } from "./caller.js";
import { shareEtcdPorts } from "./etcdPorts.js";

const ports = shareEtcdPorts(3);

async function sendRequest(at: number, method: string, request: object): Promise<unknown> {
  const outcome = await ports.callers[at % ports.callers.length]!.call(
    AuthDescriptor,
    method,
    request,
  );
  expect(outcome).toHaveProperty("reply");
  return (outcome as { reply: unknown }).reply;
}

test("concurrent changes to one user or role are all applied", async () => {
  const names = Array.from({ length: 6 }, (_, i) => `role${i}`);
  await sendRequest(0, "UserAdd", { name: "ada", password: "secret" });
  for (const name of names) await sendRequest(0, "RoleAdd", { name });
  await Promise.all(names.map((role, i) => sendRequest(i, "UserGrantRole", { user: "ada", role })));
  expect(await sendRequest(0, "UserGet", { name: "ada" })).toMatchObject({ roles: names });
  const perms = names.map((name) => ({
    permType: 0,
    key: Buffer.from(`${name}/`),
    range_end: Buffer.from(`${name}0`),
  }));
  await Promise.all(
    perms.map((perm, i) => sendRequest(i, "RoleGrantPermission", { name: "role0", perm })),
  );
  const { perm } = (await sendRequest(0, "RoleGet", { role: "role0" })) as {
    perm: { key: string }[];
  };
  expect(perm.map(({ key }) => key)).toEqual(names.map((name) => `${name}/`));
});

test("permissions are enforced on all nodes between AuthEnable and AuthDisable", async () => {
  const listUsers = (): Promise<Outcome[]> =>
    Promise.all(ports.callers.map((caller) => caller.call(AuthDescriptor, "UserList", {})));
  const allowed = ports.callers.map(() => ({ reply: { users: ["ada", "root"] } }));
  const rejected = ports.callers.map(() => ({ status: 3, text: "etcdserver: user name is empty" }));
  await sendRequest(0, "UserAdd", { name: "root", password: "secret" });
  await sendRequest(0, "UserGrantRole", { user: "root", role: "root" });
  for (let round = 0; round < 2; round++) {
    expect(await listUsers()).toMatchObject(allowed);
    await sendRequest(1, "AuthEnable", {});
    expect(await listUsers()).toEqual(rejected);
    const caller = ports.callers[2]!;
    await caller.login("root", "secret");
    await sendRequest(2, "AuthDisable", {});
    caller.token = "";
  }
  expect(await listUsers()).toMatchObject(allowed);
});

test("RoleList returns all roles in order", async () => {
  await sendRequest(0, "RoleAdd", { name: "zebra" });
  await sendRequest(0, "RoleAdd", { name: "ant" });
  const { roles } = (await sendRequest(1, "RoleList", {})) as { roles: string[] };
  expect([roles[0], roles.at(-1)]).toEqual(["ant", "zebra"]);
});

test("AuthStatus and Authenticate reflect AuthEnable, even on a lagging node", async () => {
  const lagging = ports.callers[2]!;
  expect(await sendRequest(2, "AuthStatus", {})).not.toHaveProperty("enabled");
  ports.cluster.cutOff(2);
  await sendRequest(0, "AuthEnable", {});
  const status = lagging.call(AuthDescriptor, "AuthStatus", {});
  const login = lagging.call(AuthDescriptor, "Authenticate", { name: "root", password: "secret" });
  // Barrier: once this call returns, the node has received both requests.
  await lagging.call(MaintenanceDescriptor, "Status", {});
  ports.cluster.reconnect();
  expect(await login).toHaveProperty("reply.token");
  expect(await status).toHaveProperty("reply.enabled", true);
});

test("UserChangePassword invalidates the old password and its tokens", async () => {
  const caller = ports.callers[0]!;
  const old = { name: "root", password: "secret" };
  await caller.login(old.name, old.password);
  await sendRequest(0, "UserChangePassword", { ...old, password: "new" });
  expect(await caller.call(AuthDescriptor, "UserList", {})).toEqual({
    status: 16,
    text: "etcdserver: invalid auth token",
  });
  expect(await caller.call(AuthDescriptor, "Authenticate", old)).toEqual({
    status: 3,
    text: "etcdserver: authentication failed, invalid user ID or password",
  });
  expect(await sendRequest(1, "Authenticate", { ...old, password: "new" })).toHaveProperty("token");
});
