import { copyFileSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, beforeEach, describe, expect, test } from "vitest";
import { kvServerRpc_Stub } from "../../../proto/index.js";
import {
  anyNodeName,
  getCertificateExpiry,
  clientTlsOf,
  nodeIdsIn,
  nodeNameOf,
  tlsFolder,
  type PeerIdentity,
} from "../../../rpc/index.js";
import { hasOpenssl, TestCa, type Identity } from "../../support/certificates.js";
import { openChannel, startProvider } from "../support.js";

const id = "0123456789abcdef0123456789abcdef";
const dayMs = 24 * 60 * 60 * 1000;

let authority: TestCa;
let node: Identity;
let folder: string;

beforeAll(() => {
  if (!hasOpenssl) return;
  authority = new TestCa();
  node = authority.issue("", `DNS:${nodeNameOf(id)},DNS:${anyNodeName}`);
});
beforeEach(() => {
  if (!hasOpenssl) return;
  folder = mkdtempSync(join(authority.directory, "folder-"));
  copyFileSync(authority.root.certPath, join(folder, "ca.crt"));
});
afterAll(() => authority?.remove());

function own({ certPath, keyPath }: Identity): void {
  copyFileSync(certPath, join(folder, "tls.crt"));
  copyFileSync(keyPath, join(folder, "tls.key"));
}

const inDays = (ms: number): number => Math.round((ms - Date.now()) / dayMs);

describe.runIf(hasOpenssl)("a certificate directory", () => {
  test("configures a node, and clients with and without their own certificate", async () => {
    const clientTls = clientTlsOf(folder);
    own(node);
    const credentials = tlsFolder(folder);
    const identities: (PeerIdentity | undefined)[] = [];
    const { port, service } = await startProvider({
      tls: { credentials, requestCert: true, rejectUnauthorized: false },
    });
    service.get = (_request, { origin }) => {
      identities.push(origin.identity);
      return {};
    };
    await new kvServerRpc_Stub(openChannel(port, { tls: clientTls })).Get({});
    rmSync(join(folder, "tls.crt"));
    rmSync(join(folder, "tls.key"));
    await new kvServerRpc_Stub(openChannel(port, { tls: clientTls })).Get({});
    expect(identities.map(nodeIdsIn)).toEqual([[id], []]);
    expect(identities[1]).toBeUndefined();
    expect(nodeIdsIn({ ...identities[0]!, authorized: false })).toEqual([]);
  });

  test("a client rejects a server whose certificate names no node", async () => {
    own(authority.issue("alice", "DNS:localhost,IP:127.0.0.1"));
    const { port } = await startProvider({ tls: { credentials: tlsFolder(folder) } });
    const stub = new kvServerRpc_Stub(openChannel(port, { tls: clientTlsOf(folder) }));
    await expect(stub.Get({})).rejects.toThrow(/node.mprpc.internal/);
  });

  test("a key without its certificate is an error that names both files", async () => {
    own(node);
    rmSync(join(folder, "tls.crt"));
    const starting = startProvider({ tls: { credentials: tlsFolder(folder) } });
    await expect(starting).rejects.toThrow(/tls\.key also requires .*tls\.crt/);
  });

  test("getCertificateExpiry returns the earliest CA expiry", () => {
    expect(getCertificateExpiry(tlsFolder(folder)).ownMs).toBe(0);
    own(node);
    const longer = new TestCa("longer", 30);
    try {
      const both = Buffer.concat([longer.root.cert, authority.root.cert]);
      writeFileSync(join(folder, "ca.crt"), both);
      const { ownMs, authorityMs } = getCertificateExpiry(tlsFolder(folder));
      expect([inDays(ownMs), inDays(authorityMs)]).toEqual([2, 2]);
      writeFileSync(join(folder, "ca.crt"), longer.root.cert);
      expect(inDays(getCertificateExpiry(tlsFolder(folder)).authorityMs)).toBe(30);
      rmSync(join(folder, "ca.crt"));
      expect(getCertificateExpiry(tlsFolder(folder))).toEqual({ ownMs: 0, authorityMs: 0 });
    } finally {
      longer.remove();
    }
  });
});
