import { expect, onTestFinished, test, vi } from "vitest";
import { AuthDescriptor } from "../../../../kvserver/api/etcd/gen/services.js";
import { InProcessCluster } from "../../../support/inProcessCluster.js";
import { Caller } from "./caller.js";

const dayMs = 86_400_000;
const invalidToken = { status: 16, text: "etcdserver: invalid auth token" };

/** Returns a caller whose token was issued 40 days ago. */
async function start(environment: Record<string, string> = {}) {
  const cluster = await InProcessCluster.start(1, {}, { etcd: true, environments: [environment] });
  onTestFinished(() => cluster.close());
  const caller = new Caller(cluster.etcdAddresses[0]!);
  onTestFinished(() => caller.close());
  const auth = (method: string, request = {}) => caller.call(AuthDescriptor, method, request);
  for (const name of ["root", "ada"]) {
    await auth("UserAdd", { name, password: "secret" });
    await auth("UserGrantRole", { user: name, role: "root" });
  }
  await auth("AuthEnable");
  await caller.login("ada", "secret");
  const clock = vi.spyOn(Date, "now").mockReturnValue(Date.now() + 40 * dayMs);
  onTestFinished(() => clock.mockRestore());
  return { cluster, caller, auth };
}

test("by default, a token lasts until the password changes", async () => {
  const { auth } = await start();
  expect(await auth("UserChangePassword", { name: "ada", password: "new" })).toHaveProperty(
    "reply",
  );
  expect(await auth("UserList")).toEqual(invalidToken);
});

test("a deleted user's token stays invalid when the user is added again", async () => {
  const { caller, auth } = await start();
  const { token } = caller;
  expect(await auth("UserDelete", { name: "ada" })).toHaveProperty("reply");
  await caller.login("root", "secret");
  expect(await auth("UserAdd", { name: "ada", password: "secret" })).toHaveProperty("reply");
  caller.token = token;
  expect(await auth("UserGet", { name: "ada" })).toEqual(invalidToken);
});

test("a shorter lifetime also applies to existing tokens", async () => {
  const environment = { KV_ETCD_TOKEN_LIFETIME_MS: `${41 * dayMs}` };
  const { cluster, caller, auth } = await start(environment);
  expect(await auth("UserList")).toHaveProperty("reply");
  environment.KV_ETCD_TOKEN_LIFETIME_MS = `${39 * dayMs}`;
  await cluster.restartAll();
  expect(await auth("UserList")).toEqual(invalidToken);
  await caller.login("ada", "secret");
  expect(await auth("UserList")).toHaveProperty("reply");
});
