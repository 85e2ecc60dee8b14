/** `mprpc-raft cert` with a CA that OpenSSL has created. */

import { execFileSync } from "node:child_process";
import { X509Certificate } from "node:crypto";
import { readdirSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { command } from "../../cli/cert.js";
import { hasOpenssl } from "../support/certificates.js";
import { tempDir } from "../support/tempDir.js";
import { outputOf, runInTerminal } from "../support/terminal.js";

const cert = (...args: string[]) => runInTerminal(command, args);

function createCa(generateKey: string): string {
  const cwd = tempDir();
  const openssl = (line: string) => execFileSync("openssl", line.split(" "), { cwd });
  writeFileSync(join(cwd, "ca.key"), openssl(generateKey));
  openssl("req -x509 -key ca.key -subj /CN=own -out ca.crt");
  writeFileSync(join(cwd, "nodes.conf"), "node0ip=127.0.0.1\nnode0port=1\n");
  return cwd;
}

describe.skipIf(!hasOpenssl)("an existing CA", () => {
  test.each([
    ["rsa", "genrsa 2048"],
    ["secp384r1", "ecparam -genkey -name secp384r1"],
    ["ed25519", "genpkey -algorithm ED25519"],
  ])("with a key of type %s can't issue, but can be rotated", async (type, generateKey) => {
    const directory = createCa(generateKey);
    for (const args of [
      ["node", directory, "-f", join(directory, "nodes.conf")],
      ["node", directory, "--new", "app"],
      ["client", directory, "ada"],
    ]) {
      const { code, err } = await cert(...args);
      expect(code).toBe(1);
      expect(err).toContain(`ca.key must be an ECDSA P-256 key, not ${type}`);
    }
    expect(readdirSync(directory).sort()).toEqual(["ca.crt", "ca.key", "nodes.conf"]);
    await outputOf(cert("init", directory, "--only-newest"));
    await outputOf(cert("init", directory, "--add"));
    await outputOf(cert("client", directory, "ada"));
  });

  test("keeps a private copy of each key that is replaced", async () => {
    const directory = createCa("genrsa 2048");
    const copies = new Map<string, Buffer>();
    const replace = async (...flags: string[]): Promise<void> => {
      const key = readFileSync(join(directory, "ca.key"));
      const out = await outputOf(cert("init", directory, ...flags));
      expect(out).toContain("as secret as ca.key");
      copies.set(/ca\.key to (\S+),/.exec(out)![1]!, key);
    };
    await replace("--add");
    await replace("--add");
    for (const flags of [[], ["-f", join(directory, "nodes.conf")]]) {
      rmSync(join(directory, "ca.crt"));
      // A key in DER format is not text.
      writeFileSync(join(directory, "ca.key"), Uint8Array.of(0x30, 0x82, 0xff));
      await replace(...flags);
    }
    expect(copies.size).toBe(4);
    for (const [file, key] of copies)
      expect([readFileSync(file), statSync(file).mode & 0o777]).toEqual([key, 0o600]);
  });

  test("can be rotated without its key", async () => {
    const directory = createCa("genrsa 2048");
    rmSync(join(directory, "ca.key"));
    expect(await outputOf(cert("init", directory, "--add"))).not.toContain("Copied");
    expect(readdirSync(directory).sort()).toEqual(["ca.crt", "ca.key", "nodes.conf"]);
    await outputOf(cert("client", directory, "ada"));
  });

  test("with a P-256 key in SEC 1 format issues certificates", async () => {
    const directory = createCa("ecparam -genkey -name prime256v1");
    await outputOf(cert("client", directory, "ada"));
    const read = (file: string) => new X509Certificate(readFileSync(join(directory, file)));
    expect(read("ada/tls.crt").verify(read("ca.crt").publicKey)).toBe(true);
  });
});
