import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { RpcProvider, TlsFiles, type TlsCredentials, type TlsSource } from "../../../rpc/index.js";
import { hasOpenssl, TestCa } from "../../support/certificates.js";
import { closeLater } from "../../support/cleanup.js";
import { sharePki } from "../../support/fixtures.js";
import { kvServerRpc_Stub } from "../../support/kvServerRpc.js";
import { connectKv, openChannel, rawClient, startProvider, until } from "../support.js";

/** The errors that a provider and a channel report for invalid credentials. */

const pki = sharePki();

const start = (credentials: TlsCredentials | TlsSource) => () =>
  new RpcProvider({ tls: { credentials, requestCert: true } });

/** A source whose credentials the test can replace. */
function changing(first: TlsCredentials) {
  return {
    now: first,
    load() {
      return this.now;
    },
  };
}

describe.runIf(hasOpenssl)("credentials", () => {
  test.each(["", "garbage", "-----BEGIN CERTIFICATE-----\n"])(
    "rejects a ca without a certificate: %j",
    (ca) => {
      const { cert, key } = pki.server;
      expect(start({ cert, key, ca })).toThrow(
        /^credentials\.ca (contains no PEM certificate|is truncated)/,
      );
      expect(start({ cert, key, ca: Buffer.from(ca) })).toThrow(/^credentials\.ca /);
    },
  );

  test("rejects PEM data that is truncated after its first certificate", () => {
    const { cert, key } = pki.server;
    const ca = pki.testCa.root.cert.toString();
    expect(start({ cert, key, ca: `# a comment\n${ca}${ca}` })).not.toThrow();
    expect(start({ cert, key, ca: ca + ca.slice(0, 100) })).toThrow("credentials.ca is truncated");
    expect(start({ cert: cert.toString() + ca.slice(0, 100), key, ca })).toThrow(
      "credentials.cert is truncated",
    );
  });

  test("errors name files by their paths", () => {
    const { certPath: cert, keyPath: key } = pki.server;
    const ca = pki.testCa.root.certPath;
    const other = pki.alice.keyPath;
    const directory = join(pki.testCa.directory, "folder");
    mkdirSync(directory);
    const broken = join(pki.testCa.directory, "broken.pem");
    writeFileSync(broken, "-----BEGIN CERTIFICATE-----\nbm90aGluZw==\n-----END CERTIFICATE-----\n");
    const files = (paths: object) => start(new TlsFiles({ cert, key, ca, ...paths }));
    expect(files({})).not.toThrow();
    expect(files({ cert: broken })).toThrow(`${broken}: `);
    expect(files({ ca: broken })).toThrow(`${broken}: `);
    expect(files({ key: cert })).toThrow(`${cert}: `);
    expect(files({ key: other })).toThrow(`${other} does not match the certificate ${cert}`);
    expect(files({ ca: directory })).toThrow(`${directory} is a directory`);
    expect(files({ ca: "/dev/null" })).toThrow("/dev/null is not a regular file");
    expect(files({ key: undefined })).toThrow(`${cert} also requires credentials.key`);
  });

  test("a channel with an empty ca trusts no server, not even publicly trusted ones", async () => {
    const { port, provider } = await startProvider({ tls: pki.serverTls() });
    const { stub } = connectKv(port, { tls: { credentials: { ca: "" } } });
    await expect(stub.Get({})).rejects.toMatchObject({
      code: "UNAVAILABLE",
      message: expect.stringContaining("credentials.ca contains no PEM certificate") as string,
    });
    expect(provider.connections).toBe(0);
  });

  test("a provider keeps its old credentials if the new ones are invalid", async () => {
    const { cert, key } = pki.server;
    const ca = pki.testCa.root.cert;
    const source = changing({ cert, key, ca });
    const tls = { credentials: source, requestCert: true };
    const { port, provider, errors } = await startProvider({ tls });
    source.now = { cert, key, ca: Buffer.alloc(0) };
    expect(() => provider.reloadTls()).toThrow("credentials.ca contains no PEM certificate");
    for (let round = 0; round < 3; round++) {
      await new kvServerRpc_Stub(openChannel(port, { tls: pki.clientTls(pki.alice) })).Get({});
    }
    expect(errors.map(({ message }) => message)).toEqual([
      "new TLS credentials: credentials.ca contains no PEM certificate",
    ]);
  });

  test("a channel that still uses old credentials mentions that when a handshake fails", async () => {
    const untrusted = new TestCa("untrusted");
    closeLater(() => untrusted.remove());
    const { port } = await startProvider({ tls: pki.serverTls() });
    const source = changing({ ca: untrusted.root.cert });
    const { channel, stub } = connectKv(port, { tls: { credentials: source } });
    await expect(stub.Get({})).rejects.toThrow(/^(?!.*reload credentials)/);
    source.now = { ca: "" };
    channel.connectNow();
    await expect(stub.Get({})).rejects.toThrow(
      /certificate.* \(failed to reload credentials: credentials.ca contains no PEM certificate/,
    );
    source.now = { ca: pki.testCa.root.cert };
    channel.connectNow();
    await stub.Get({});
  });
});

describe.runIf(hasOpenssl)("rejected clients", () => {
  test.each(["TLSv1.2", "TLSv1.3"] as const)(
    "the provider reports the address and why it rejected the certificate: %s",
    async (version) => {
      const reported: string[] = [];
      const { port } = await startProvider({
        tls: { ...pki.mutualTls(), minVersion: version },
        onError: (error, { peer }) => reported.push(`${peer} ${error.message}`),
      });
      const untrusted = new TestCa("untrusted");
      closeLater(() => untrusted.remove());
      const tls = pki.clientTls(untrusted.issue("alice", "DNS:alice.example"));
      const { stub } = connectKv(port, { tls });
      await expect(stub.Get({})).rejects.toThrow(/require another certificate/);
      await until(() => reported.length > 0, "the provider has reported the error");
      expect(reported[0]).toMatch(
        /^127\.0\.0\.1:\d+ TLS handshake failed: client certificate rejected: [A-Z_]+$/,
      );
    },
  );

  test("a handshake that arrives byte by byte is still limited to tlsHandshakeTimeoutMs", async () => {
    const { port, errors } = await startProvider({
      tls: pki.serverTls(),
      tlsHandshakeTimeoutMs: 100,
    });
    const client = await rawClient(port);
    // The header of a record that would take a minute to arrive at this rate.
    client.send(Buffer.from("1603014000", "hex"));
    const drip = setInterval(() => client.send(Buffer.from([1])), 5);
    closeLater(() => clearInterval(drip));
    await client.ended();
    expect(errors).toHaveLength(1);
  });
});
