import { once } from "node:events";
import { type IncomingMessage } from "node:http";
import { writeFileSync } from "node:fs";
import { request } from "node:https";
import { expect, test } from "vitest";
import { AdminServer, type AdminServerConfig } from "../../../../cluster/admin/http/adminServer.js";
import { TlsFiles } from "../../../../rpc/tls/tlsFiles.js";
import { hasOpenssl } from "../../../support/certificates.js";
import { closeLater } from "../../../support/cleanup.js";
import { sharePki } from "../../../support/fixtures.js";

const pki = sharePki();

async function get(port: number, ca: Buffer): Promise<number | undefined> {
  const sent = request({ host: "127.0.0.1", port, path: "/livez", ca, agent: false }).end();
  const [response] = (await once(sent, "response")) as [IncomingMessage];
  return response.resume().statusCode;
}

test.runIf(hasOpenssl)(
  "the admin server keeps its certificate when the new one is invalid",
  async () => {
    const errors: unknown[] = [];
    const { certPath: cert, keyPath: key } = pki.server;
    const config: Partial<AdminServerConfig> = {
      health: { "/livez": () => "ok" },
      tls: new TlsFiles({ cert, key }),
      onError: (error) => errors.push(error),
    };
    const server = await AdminServer.start(config as AdminServerConfig, "127.0.0.1", 0);
    closeLater(() => server.stop());
    const { cert: ca } = pki.testCa.root;
    expect(await get(server.port, ca)).toBe(200);
    writeFileSync(cert, "half a certificate");
    expect(await get(server.port, ca)).toBe(200);
    expect(errors).toHaveLength(1);
  },
);
