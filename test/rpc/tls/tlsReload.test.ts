import { copyFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { connect as connectTls } from "node:tls";
import { describe, expect, test } from "vitest";
import { TlsFiles } from "../../../rpc/index.js";
import { bytes } from "../../support/bytes.js";
import { hasOpenssl, type Identity } from "../../support/certificates.js";
import { sharePki } from "../../support/fixtures.js";
import { kvServerRpc_Stub } from "../../support/kvServerRpc.js";
import { connectKv, hold, openChannel, startProvider, text, until } from "../support.js";

const pki = sharePki();

/** Creates credential files that the test can replace. */
function files(identity: Identity) {
  const cert = join(pki.testCa.directory, "current.crt");
  const key = join(pki.testCa.directory, "current.key");
  const use = ({ certPath, keyPath }: Identity): void => {
    copyFileSync(certPath, cert);
    copyFileSync(keyPath, key);
  };
  use(identity);
  return { use, cert, key, source: new TlsFiles({ cert, key, ca: pki.testCa.root.certPath }) };
}

/** Returns the serial number of the certificate that the server presents to a new connection. */
function shown(port: number): Promise<string> {
  return new Promise((resolve, reject) => {
    const ca = pki.testCa.root.cert;
    const socket = connectTls({ host: "127.0.0.1", port, ca }, () => {
      resolve(socket.getPeerX509Certificate()!.serialNumber);
      socket.destroy();
    });
    socket.on("error", reject);
  });
}

describe.runIf(hasOpenssl)("certificate rotation", () => {
  test("the provider uses the new certificate for new connections, and running calls continue", async () => {
    const next = pki.testCa.issue("next", "DNS:localhost,IP:127.0.0.1");
    const { source, use } = files(pki.server);
    const { port, provider, service } = await startProvider({ tls: { credentials: source } });
    const before = await shown(port);
    const { controllers, release } = hold(service, "get");
    const channel = openChannel(port, { tls: pki.clientTls() });
    let lost = 0;
    channel.onConnectionLost = () => lost++;
    const inFlight = new kvServerRpc_Stub(channel).Get({ Key: bytes("k") });
    await until(() => controllers.length === 1, "the call is running");
    use(next);
    provider.reloadTls();
    const after = await shown(port);
    expect(after).not.toBe(before);
    release();
    expect(text((await inFlight).Value)).toBe("k");
    expect(lost).toBe(0);
  });

  test("the provider detects changed files at the next connection", async () => {
    const next = pki.testCa.issue("next", "DNS:localhost,IP:127.0.0.1");
    const { source, use } = files(pki.server);
    const { port } = await startProvider({ tls: { credentials: source } });
    const before = await shown(port);
    expect(await shown(port)).toBe(before);
    use(next);
    expect(await shown(port)).not.toBe(before);
  });

  test("invalid new certificates are reported once, and the old ones stay in use", async () => {
    const { source, cert, use } = files(pki.server);
    const { port, provider, errors } = await startProvider({ tls: { credentials: source } });
    const before = await shown(port);
    writeFileSync(cert, "half a certificate");
    for (let round = 0; round < 3; round++) expect(await shown(port)).toBe(before);
    expect(errors.map(({ message }) => message)).toEqual([
      expect.stringContaining("new TLS credentials: "),
    ]);
    expect(() => provider.reloadTls()).toThrow(/PEM|no start line/);
    use(pki.testCa.issue("next", "DNS:localhost,IP:127.0.0.1"));
    provider.reloadTls();
    expect(await shown(port)).not.toBe(before);
  });

  test("a channel reloads its certificate for each connection", async () => {
    const { port, service, provider } = await startProvider({ tls: pki.mutualTls() });
    const subjects: string[] = [];
    service.get = (_request, { origin }) => {
      subjects.push(origin.identity!.subject);
      return {};
    };
    const { source, use } = files(pki.alice);
    const { channel, stub } = connectKv(port, { tls: { credentials: source } });
    await stub.Get({});
    use(pki.testCa.issue("alice the second", "DNS:alice.example"));
    await stub.Get({});
    await provider.close(0);
    await until(() => channel.state !== "ready", "the connection is closed");
    const again = await startProvider({ tls: pki.mutualTls() }, port);
    again.service.get = service.get;
    await stub.Get({});
    expect(subjects).toEqual(
      ["alice", "alice", "alice the second"].map((cn) => `O=Tests\nCN=${cn}`),
    );
  });
});
