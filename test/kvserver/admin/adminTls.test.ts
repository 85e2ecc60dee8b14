import { writeFileSync } from "node:fs";
import { request } from "node:https";
import { expect, test } from "vitest";
import { AdminServer, type AdminServerConfig } from "../../../kvserver/admin/adminServer.js";
import { TlsFiles } from "../../../rpc/tls/tlsFiles.js";
import { hasOpenssl, TestPki } from "../../support/certificates.js";

function get(port: number, ca: Buffer): Promise<number | undefined> {
  return new Promise((resolve, reject) => {
    request({ host: "127.0.0.1", port, path: "/livez", ca, agent: false }, (response) => {
      response.resume();
      resolve(response.statusCode);
    })
      .on("error", reject)
      .end();
  });
}

test.runIf(hasOpenssl)(
  "the admin server keeps its certificate when the new one is invalid",
  async () => {
    const pki = new TestPki();
    const errors: unknown[] = [];
    const { certPath: cert, keyPath: key } = pki.server;
    const config: Partial<AdminServerConfig> = {
      health: { "/livez": () => "ok" },
      tls: new TlsFiles({ cert, key }),
      onError: (error) => errors.push(error),
    };
    const server = await AdminServer.start(config as AdminServerConfig, "127.0.0.1", 0);
    try {
      const { cert: ca } = pki.testCa.root;
      expect(await get(server.port, ca)).toBe(200);
      writeFileSync(cert, "half a certificate");
      expect(await get(server.port, ca)).toBe(200);
      expect(errors).toHaveLength(1);
    } finally {
      await server.stop();
      pki.testCa.remove();
    }
  },
);
