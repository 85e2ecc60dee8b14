import {
  copyFileSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, beforeEach, describe, expect, test } from "vitest";
import { createClientTlsOptions, type PeerIdentity } from "../../../rpc/index.js";
import {
  anyNodeName,
  getCertificateExpiry,
  getCertificateNodeIds,
  getNodeDnsName,
  tlsDirectory,
} from "../../../rpc/tls/tlsDirectory.js";
import { hasOpenssl, TestCa, type Identity } from "../../support/certificates.js";
import { closeLater } from "../../support/cleanup.js";
import { kvServerRpc_Stub } from "../../support/kvServerRpc.js";
import { connectKv, openChannel, startProvider } from "../support.js";

const id = "0123456789abcdef0123456789abcdef";
const dayMs = 24 * 60 * 60 * 1000;

let testCa: TestCa;
let node: Identity;
let directory: string;

beforeAll(() => {
  if (!hasOpenssl) return;
  testCa = new TestCa();
  node = testCa.issue("", `DNS:${getNodeDnsName(id)},DNS:${anyNodeName}`);
});
beforeEach(() => {
  if (!hasOpenssl) return;
  directory = mkdtempSync(join(testCa.directory, "folder-"));
  copyFileSync(testCa.root.certPath, join(directory, "ca.crt"));
});
afterAll(() => testCa?.remove());

function own({ certPath, keyPath }: Identity): void {
  copyFileSync(certPath, join(directory, "tls.crt"));
  copyFileSync(keyPath, join(directory, "tls.key"));
}

const inDays = (ms: number): number => Math.round((ms - Date.now()) / dayMs);

describe.runIf(hasOpenssl)("a certificate directory", () => {
  test("configures a node, and clients with and without their own certificate", async () => {
    const clientTls = createClientTlsOptions(directory);
    own(node);
    const credentials = tlsDirectory(directory);
    const identities: (PeerIdentity | undefined)[] = [];
    const { port, service } = await startProvider({
      tls: { credentials, requestCert: true, rejectUnauthorized: false },
    });
    service.get = (_request, { origin }) => {
      identities.push(origin.identity);
      return {};
    };
    await new kvServerRpc_Stub(openChannel(port, { tls: clientTls })).Get({});
    rmSync(join(directory, "tls.crt"));
    rmSync(join(directory, "tls.key"));
    await new kvServerRpc_Stub(openChannel(port, { tls: clientTls })).Get({});
    expect(identities.map(getCertificateNodeIds)).toEqual([[id], []]);
    expect(identities[1]).toBeUndefined();
    expect(getCertificateNodeIds({ ...identities[0]!, authorized: false })).toEqual([]);
  });

  test("a client rejects a server whose certificate names no node", async () => {
    own(testCa.issue("alice", "DNS:localhost,IP:127.0.0.1"));
    const { port } = await startProvider({ tls: { credentials: tlsDirectory(directory) } });
    const { stub } = connectKv(port, { tls: createClientTlsOptions(directory) });
    await expect(stub.Get({})).rejects.toThrow(/node.mprpc.internal/);
  });

  test("every file may start with a byte order mark", async () => {
    own(node);
    writeFileSync(join(directory, "revoked.txt"), `${"a".repeat(32)}\r\n`);
    for (const name of readdirSync(directory))
      writeFileSync(join(directory, name), `\uFEFF${readFileSync(join(directory, name), "utf8")}`);
    const { port } = await startProvider({ tls: { credentials: tlsDirectory(directory) } });
    const call = () => connectKv(port, { tls: createClientTlsOptions(directory) }).stub.Get({});
    await call();
    writeFileSync(join(directory, "revoked.txt"), `\uFEFF${id}\r\n`);
    await expect(call()).rejects.toThrow(`certificate ${id} is revoked`);
  });

  test("a key without its certificate is an error that names both files", async () => {
    own(node);
    rmSync(join(directory, "tls.crt"));
    const starting = startProvider({ tls: { credentials: tlsDirectory(directory) } });
    await expect(starting).rejects.toThrow(/tls\.key also requires .*tls\.crt/);
  });

  test("getCertificateExpiry returns the earliest CA expiry", () => {
    expect(getCertificateExpiry(tlsDirectory(directory)).ownMs).toBe(0);
    own(node);
    const longer = new TestCa("longer", 30);
    closeLater(() => longer.remove());
    const both = Buffer.concat([longer.root.cert, testCa.root.cert]);
    writeFileSync(join(directory, "ca.crt"), both);
    const { ownMs, caMs } = getCertificateExpiry(tlsDirectory(directory));
    expect([inDays(ownMs), inDays(caMs)]).toEqual([2, 2]);
    writeFileSync(join(directory, "ca.crt"), longer.root.cert);
    expect(inDays(getCertificateExpiry(tlsDirectory(directory)).caMs)).toBe(30);
    rmSync(join(directory, "ca.crt"));
    expect(getCertificateExpiry(tlsDirectory(directory))).toEqual({ ownMs: 0, caMs: 0 });
  });
});
