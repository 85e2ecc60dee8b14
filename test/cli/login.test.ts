import { chmodSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, it } from "vitest";
import { CertificateAuthority } from "../../cli/cert/certificateAuthority.js";
import { writeIdentity } from "../../cli/cert/identityDirectory.js";
import { command } from "../../cli/kv.js";
import { formatConfigFile } from "../../config/mprpcConfig.js";
import { tlsDirectory } from "../../rpc/tls/tlsDirectory.js";
import { OneUser } from "../clerk/oneUser.js";
import { serveModel, type ModelServer } from "../support/kvServices.js";
import { StoreModel } from "../support/storeModel.js";
import { shareTempDir } from "../support/tempDir.js";
import { runInTerminal, type CommandResult } from "../support/terminal.js";

describe("command-line credentials", () => {
  const directory = shareTempDir();
  const access = new OneUser();
  const loginFile = join(directory, "login");
  let server: ModelServer;

  beforeAll(async () => {
    const testCa = await CertificateAuthority.create();
    await writeIdentity(directory, testCa.ca, await testCa.issueNode("a".repeat(32)));
    const tls = { credentials: tlsDirectory(directory) };
    server = await serveModel(new StoreModel(), { tls, services: [access] });
    writeFileSync(join(directory, "nodes.conf"), formatConfigFile([server.address]));
  });
  afterAll(() => server.close());

  const put = (
    args: readonly string[],
    env: Readonly<Record<string, string>>,
  ): Promise<CommandResult> => {
    access.logins.length = 0;
    const nodes = { KV_NODES: join(directory, "nodes.conf") };
    const all = ["put", "x", "1", "--timeout", "2000", ...args];
    return runInTerminal(command, all, { env: { ...nodes, ...env } });
  };
  const writeLogin = (text: string, mode = 0o600): void => {
    writeFileSync(loginFile, text);
    chmodSync(loginFile, mode);
  };

  it("come from flags or from the environment", async () => {
    writeLogin("# for backups\nuser=alice\npassword=secret\n");
    expect(await put(["--certs", directory, "--login", loginFile], {})).toMatchObject({ code: 0 });
    expect(access.logins).toEqual(["alice"]);
    expect(await put([], { KV_CERTS: directory, KV_LOGIN: loginFile })).toMatchObject({ code: 0 });
    expect(access.logins).toEqual(["alice"]);
    const password = { KV_USER: "alice", KV_PASSWORD: "secret" };
    expect(await put([], { KV_CERTS: directory, ...password })).toMatchObject({ code: 0 });
    expect(access.logins).toEqual(["alice"]);
  });

  it("may follow a byte order mark", async () => {
    writeLogin("\ufeffuser=alice\r\npassword=secret\r\n");
    expect(await put(["--certs", directory, "--login", loginFile], {})).toMatchObject({ code: 0 });
  });

  it("are rejected if other users can read the file", async () => {
    writeLogin("user=alice\npassword=secret\n", 0o644);
    const { code, err } = await put(["--certs", directory, "--login", loginFile], {});
    expect(code).toBe(1);
    expect(err).toContain(`chmod 600 ${loginFile}`);
  });

  it("are never printed", async () => {
    const errors = [
      await put([], { KV_CERTS: directory, KV_USER: "alice", KV_PASSWORD: "sesame" }),
      await put([], { KV_CERTS: directory, KV_PASSWORD: "sesame" }),
    ];
    writeLogin("user=alice\npasword=sesame\n");
    errors.push(await put(["--certs", directory, "--login", loginFile], {}));
    expect(errors.map(({ code }) => code)).toEqual([1, 2, 1]);
    for (const { out, err } of errors) expect(out + err).not.toContain("sesame");
    expect(errors[2]!.err).toContain('missing "password=..." line');
  });
});
