import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { type IncomingMessage } from "node:http";
import { request } from "node:https";
import { expect, test } from "vitest";
import { servePages } from "../../../../cluster/admin/http/adminServer.js";
import { TlsFiles } from "../../../../rpc/tls/tlsFiles.js";
import { hasOpenssl } from "../../../support/certificates.js";
import { closeLater } from "../../../support/cleanup.js";
import { sharePki } from "../../../support/fixtures.js";
import { freePorts } from "../../../support/freePorts.js";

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
    const [port = 0] = await freePorts(1);
    const address = { host: "127.0.0.1", port, tls: { credentials: new TlsFiles({ cert, key }) } };
    const server = await servePages({ "/livez": () => "ok" }, address, {
      onError: (error) => errors.push(error),
    });
    closeLater(() => server.close(0));
    const { cert: ca } = pki.testCa.root;
    expect(await get(port, ca)).toBe(200);
    writeFileSync(cert, "half a certificate");
    expect(await get(port, ca)).toBe(200);
    expect(errors).toHaveLength(1);
  },
);
