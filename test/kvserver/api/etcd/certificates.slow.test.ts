import { once } from "node:events";
import { copyFileSync, readFileSync } from "node:fs";
import { request } from "node:https";
import { json } from "node:stream/consumers";
import { connect } from "node:tls";
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { hasOpenssl, TestCa, TestPki, type Identity } from "../../../support/certificates.js";
import { requestHttp } from "../../../support/httpClient.js";
import { InProcessCluster, type InProcessOptions } from "../../../support/inProcessCluster.js";
import { hasTool } from "../../../support/tools.js";
import { etcdctl } from "./etcdctl.js";

describe.skipIf(!hasOpenssl || !hasTool("etcdctl", "version"))(
  "certificates from a foreign CA",
  () => {
    let pki: TestPki;
    beforeAll(() => (pki = new TestPki()));
    afterAll(() => pki.remove());

    async function start(size: number, settings = {}, options: InProcessOptions = {}) {
      const files = {
        etcdCertFile: pki.server.certPath,
        etcdKeyFile: pki.server.keyPath,
        etcdTrustedCaFile: pki.testCa.root.certPath,
      };
      const cluster = await InProcessCluster.start(
        size,
        { ...files, ...settings },
        { ...options, etcd: true },
      );
      onTestFinished(() => cluster.close());
      // A follower, if there is one, has to forward the certificate's user.
      const address = cluster.etcdAddresses[((await cluster.leader()) + 1) % size]!;
      const run = (client: Pick<Identity, "certPath" | "keyPath"> | null, command: string) => {
        const own = client === null ? "" : `--cert ${client.certPath} --key ${client.keyPath} `;
        return etcdctl(
          `https://${address}`,
          `--cacert ${files.etcdTrustedCaFile} ${own}${command}`,
        );
      };
      return { cluster, run, port: Number(address.split(":")[1]) };
    }

    test("name the user, so that a cluster needs no passwords", async () => {
      const { run } = await start(2, {}, { secret: "3f9a1c7e5b2d8046a9e3c1f7b5d20864" });
      const root = pki.testCa.issue("root", "DNS:root.example");
      expect(await run(pki.alice, "put b 1")).toBe("OK\n");
      expect(await run(null, "get b")).toContain("clientAccess=anonymous");
      for (const command of [
        "user add root --no-password",
        "user grant-role root root",
        "user add alice --no-password",
        "role add a",
        "role grant-permission a readwrite a",
      ])
        await run(root, command);
      expect(await run(pki.alice, "auth enable")).toContain("at least one administrator");
      expect(await run(root, "auth enable")).toContain("Authentication Enabled");
      expect(await run(root, "user grant-role alice a")).toContain("granted");
      expect(await run(pki.alice, "put a 1")).toBe("OK\n");
      expect(await run(pki.alice, "put b 2")).toContain("permission denied");
    });

    test("may have any printable common name", async () => {
      const { cluster } = await start(1);
      const post = async ({ cert, key }: Identity, path: string, body: object) => {
        const options = { method: "POST", cert, key, ca: pki.testCa.root.cert, agent: false };
        const sent = request(`https://${cluster.etcdAddresses[0]}/v3/auth/${path}`, options);
        const [response] = await once(sent.end(JSON.stringify(body)), "response");
        return json(response);
      };
      const root = pki.testCa.issue("root", "DNS:root.example");
      await post(root, "user/add", { name: "root" });
      await post(root, "user/grant", { user: "root", role: "root" });
      await post(root, "role/add", { name: "/app/rw" });
      expect(await post(root, "enable", {})).toHaveProperty("header");
      const escaped = ["Doe, Jo", "Doe\\, Jo", "a + CN=root", '#<"a">; ', "\\41"];
      for (const name of ["system:node:a", "*.example.org", "Zoë 李", ...escaped]) {
        await post(root, "user/add", { name });
        await post(root, "user/grant", { user: name, role: "/app/rw" });
        const user = pki.testCa.issue(name.replace(/[\\+]/g, "\\$&"), "DNS:user.example");
        // Only a user itself and an administrator may get its roles.
        expect(await post(user, "user/get", { name })).toMatchObject({ roles: ["/app/rw"] });
        expect(await post(user, "user/list", {})).toMatchObject({ code: 7 });
      }
      for (const name of ["a\nb", "\u001b[2J", "root\u200b", "é".repeat(33)])
        for (const path of ["user/add", "role/add"])
          expect(await post(root, path, { name })).toMatchObject({ code: 3 });
    });

    test("are trusted only on the etcd port, where the cluster's own CA is not", async () => {
      const { cluster, port } = await start(1, {}, { tls: true });
      const directory = cluster.certs("root");
      const root = { certPath: `${directory}/tls.crt`, keyPath: `${directory}/tls.key` };
      const tls = {
        ca: pki.testCa.root.cert,
        cert: readFileSync(root.certPath),
        key: readFileSync(root.keyPath),
      };
      const url = `https://127.0.0.1:${port}/v3/kv/range`;
      await expect(requestHttp(url, { tls, body: "{}" })).rejects.toThrow(
        /hang up|ECONNRESET|EPIPE/,
      );

      copyFileSync(pki.alice.certPath, root.certPath);
      copyFileSync(pki.alice.keyPath, root.keyPath);
      const clerk = cluster.clerk({ tls: directory });
      await expect(clerk.get("a", { timeoutMs: 1_000 })).rejects.toMatchObject({
        code: expect.stringMatching(/UNREACHABLE|TIMEOUT/) as string,
      });
    });

    test("work with TLS 1.2, and are reloaded when they are renewed", async () => {
      const ca = new TestCa();
      onTestFinished(() => ca.remove());
      const [first, second] = [
        ca.issue("first", "IP:127.0.0.1"),
        ca.issue("second", "IP:127.0.0.1"),
      ];
      const { port } = await start(1, { etcdCertFile: first.certPath, etcdKeyFile: first.keyPath });
      const readName = async () => {
        const socket = connect({
          host: "127.0.0.1",
          port,
          ca: ca.root.cert,
          maxVersion: "TLSv1.2",
        });
        await once(socket, "secureConnect");
        const { CN } = socket.getPeerCertificate().subject;
        socket.destroy();
        return CN;
      };
      expect(await readName()).toBe("first");
      copyFileSync(second.certPath, first.certPath);
      expect(await readName()).toBe("first");
      copyFileSync(second.keyPath, first.keyPath);
      expect(await readName()).toBe("second");
    });

    test("are checked when the node starts", async () => {
      await expect(start(1, { etcdKeyFile: pki.alice.keyPath })).rejects.toThrow(
        `${pki.alice.keyPath} does not match the certificate ${pki.server.certPath}`,
      );
      await expect(start(1, { etcdTrustedCaFile: "/missing/ca.crt" })).rejects.toMatchObject({
        name: "ConfigError",
        message: expect.stringContaining("/missing/ca.crt"),
      });
      await expect(InProcessCluster.start(1, { etcdCertFile: "tls.crt" })).rejects.toThrow(
        "must be set together",
      );
    });
  },
);
