import { get } from "node:http";
import { expect, it, onTestFinished } from "vitest";
import { unrestrictedUser } from "../../../../kvserver/state/users/users.js";
import { AdminServer, type AdminServerConfig } from "../../../../cluster/admin/http/adminServer.js";

it("sends no events to a browser that disconnected during password verification", async () => {
  let following = 0;
  const logins: (() => void)[] = [];
  const login = (): Promise<object> =>
    new Promise((resolve) => logins.push(() => resolve({ privileged: false })));
  const config = {
    health: { "/livez": () => "ok" },
    access: { login, isAuthEnabled: true, getUserForStatus: () => unrestrictedUser },
    hostNames: () => new Set(),
    subscribe: () => {
      following++;
      return () => following--;
    },
    routes: {},
    tls: null,
    onError: () => {},
  };
  const server = await AdminServer.start(config as unknown as AdminServerConfig, "127.0.0.1", 0);
  onTestFinished(() => server.stop());
  const address = `http://127.0.0.1:${server.port}`;
  const respondsToOthers = async (): Promise<void> => void (await fetch(`${address}/livez`));

  const browser = get(`${address}/api/events`, { auth: "ada:sesame" }).on("error", () => {});
  while (logins.length === 0) await respondsToOthers();
  browser.destroy();
  await new Promise((resolve) => browser.once("close", resolve));
  await respondsToOthers();
  logins[0]!();
  await respondsToOthers();
  expect(following).toBe(0);
});
