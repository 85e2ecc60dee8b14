import { X509Certificate } from "node:crypto";
import { describe, expect, test, vi } from "vitest";
import type { ClientTlsOptions, TlsCredentials } from "../../../rpc/index.js";
import {
  createSecretTls,
  createSecretTlsAsync,
  type SharedSecret,
} from "../../../rpc/tls/sharedSecret.js";
import { kvServerRpc_Stub } from "../../support/kvServerRpc.js";
import { openChannel, startProvider, until } from "../support.js";

const [first, second] = ["8c1f0a7d52e94b36a0d17b3e9f5c2a48", "5e2b9c40f7a3168de4b70c9a2f6d1385"];

/** Calls a server that has `secret`, and returns the outcome and what the server saw. */
async function call(secret: SharedSecret, tls: ClientTlsOptions | undefined) {
  const errors: string[] = [];
  const subjects: unknown[] = [];
  const { port, service } = await startProvider({
    tls: createSecretTls(secret).server,
    onError: ({ message }) => errors.push(message),
  });
  service.get = (_, { origin }) => (subjects.push(origin.identity?.subject), {});
  const outcome = await new kvServerRpc_Stub(openChannel(port, tls && { tls })).Get({}).then(
    () => "ok",
    (error: Error) => error.message,
  );
  return { outcome, errors, subjects };
}

describe("TLS from a shared secret", () => {
  test("the thread pool derives the same keys", async () => {
    const secrets = ["d41b7e09c6a25f83", "0f6c3a9d8e1b5274"].map((half) => half.repeat(2));
    const { client } = await createSecretTlsAsync(secrets);
    // A new copy of the module has no cached keys.
    vi.resetModules();
    const other = await import("../../../rpc/tls/sharedSecret.js");
    const { credentials } = other.createSecretTls(secrets).client;
    expect(client.credentials).toHaveProperty("key", (credentials as TlsCredentials).key);
    expect((await call(secrets.toReversed(), client)).outcome).toBe("ok");
  });

  test.each([
    [first, first],
    [first, `${first}\n`],
    [first, [first, second]],
    [[first, second], first],
    [
      [first, second],
      [second, first],
    ],
    [[second, first], second],
  ])("a server with %j accepts a client with %j as root", async (server, client) => {
    const seen = await call(server, createSecretTls(client).client);
    expect(seen).toEqual({ outcome: "ok", errors: [], subjects: ["CN=root"] });
  });

  test.each([
    [first, second],
    [first, [second, first]],
    [[second, first], first],
  ])("a server with %j and a client with %j do not connect", async (server, client) => {
    const { outcome, subjects } = await call(server, createSecretTls(client).client);
    expect(outcome).toContain("the secrets differ");
    expect(outcome).not.toMatch(new RegExp(`${first}|${second}`));
    expect(subjects).toEqual([]);
  });

  const { credentials } = createSecretTls(second).client;
  test.each([
    ["no TLS", undefined],
    ["no certificate", { rejectUnauthorized: false }],
    ["another secret", { rejectUnauthorized: false, credentials: credentials! }],
    ["another secret that it verifies", createSecretTls(second).client],
  ])("the server rejects and reports a client with %s", async (_, tls) => {
    const { outcome, errors, subjects } = await call(first, tls);
    expect(outcome).not.toBe("ok");
    await until(() => errors.length > 0, "the server's error");
    expect(errors[0]).toContain("secret differs or is missing");
    expect(subjects).toEqual([]);
  });

  test("the derived key never changes, because nodes of different versions must agree on it", () => {
    const { cert } = createSecretTls(first).server.credentials as TlsCredentials;
    expect(new X509Certificate(cert!).issuer).toMatchInlineSnapshot(
      `"CN=8567736f23d3175e.secret.mprpc.internal"`,
    );
  });

  test.each([
    ["fifteen letters"],
    [" ".repeat(16)],
    [[]],
    [[first, "short"]],
    [[undefined]],
    [null],
  ])("%j is not a valid secret", (secret) => {
    expect(() => createSecretTls(secret as SharedSecret)).toThrow(/32 characters|1 to 4 secrets/);
  });
});
