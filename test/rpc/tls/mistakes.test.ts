/** Options that are written by habit from grpc-js or `node:tls` must not turn a check off. */

import { runInNewContext } from "node:vm";
import { describe, expect, test } from "vitest";
import { Clerk } from "../../../clerk/index.js";
import { GrpcServer } from "../../../rpc/grpc/index.js";
import { MprpcChannel, RpcProvider, TlsFiles } from "../../../rpc/index.js";
import { hasOpenssl } from "../../support/certificates.js";
import { sharePki } from "../../support/fixtures.js";
import { connectKv, startProvider, throwSecret } from "../support.js";

const address = { host: "127.0.0.1", port: 1 };
const pki = sharePki();

describe.each<[string, (options: object) => unknown]>([
  ["RpcProvider", (options) => new RpcProvider(options)],
  ["GrpcServer", (options) => new GrpcServer(new RpcProvider(), options)],
  ["MprpcChannel", (options) => new MprpcChannel(Object.assign(options, address))],
  ["Clerk", (options) => new Clerk([address], options)],
])("%s", (_, create) => {
  test.each(["requestCert", "ciphers"])("rejects %s among the credentials", (name) => {
    expect(() => create({ tls: { credentials: { [name]: true } } })).toThrow(`no option "${name}"`);
  });

  test("rejects a promise, an iterable or a Date as options", () => {
    for (const value of [Promise.resolve({}), new Map(), [], runInNewContext("new Date()") as Date])
      for (const options of [{ tls: value }, { tls: { credentials: value } }, value])
        expect(() => create(options)).toThrow("options must be an object");
  });

  test.runIf(hasOpenssl)(
    "accepts class instances, objects of another realm, and any TlsSource",
    () => {
      const { credentials } = pki.serverTls();
      class Options {
        tls = { credentials: { load: () => credentials, vault: "any" } };
      }
      for (const options of [new Options(), runInNewContext("({})") as object])
        expect(() => create(options)).not.toThrow();
    },
  );
});

test("TlsFiles rejects an unknown name", () => {
  expect(() => new TlsFiles({ caFile: "ca.crt" } as never)).toThrow('did you mean "ca"');
});

test("TLS options are rejected as an extra argument", async () => {
  const extra = [undefined, { tls: {} }] as unknown as [];
  const provider = new RpcProvider();
  expect(() => new MprpcChannel(address, ...extra)).toThrow("too many arguments");
  await expect(provider.run(address.host, 0, ...extra)).rejects.toThrow("too many arguments");
  await expect(new GrpcServer(provider).listen(address.host, 0, ...extra)).rejects.toThrow(
    "too many arguments",
  );
  expect(() => Reflect.construct(MprpcChannel, [address, undefined])).not.toThrow();
});

test.runIf(hasOpenssl)("verifyServer accepts only by returning undefined or true", async () => {
  const { port } = await startProvider({ tls: pki.serverTls({ allowPlain: true }) });
  const call = (verifyServer: () => unknown) =>
    connectKv(port, { tls: pki.clientTls(undefined, { verifyServer, allowPlain: true }) }).stub.Get(
      {},
    );
  for (const result of [undefined, true]) await call(() => result);
  await expect(call(() => new Error("wrong pin"))).rejects.toThrow("wrong pin");
  for (const verify of [() => false, () => null, async () => true, async () => throwSecret()])
    await expect(call(verify)).rejects.toThrow("verifyServer rejected the server");
});
