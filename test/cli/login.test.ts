import { chmodSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, it } from "vitest";
import { Authority } from "../../cli/cert/authority.js";
import { writeIdentity } from "../../cli/cert/identityFolder.js";
import { command } from "../../cli/kv.js";
import { formatConfigFile } from "../../config/mprpcConfig.js";
import { tlsFolder } from "../../rpc/tls/tlsFolder.js";
import { ExactlyOnceModel } from "../support/exactlyOnceModel.js";
import { OneUser } from "../clerk/oneUser.js";
import { runInTerminal, type Ran } from "../support/terminal.js";
import { shareTempDir } from "../support/tempDir.js";
import { serveModel, type ModelServer } from "../support/kvServices.js";

describe("command-line credentials", () => {
  const folder = shareTempDir();
  const access = new OneUser();
  const loginFile = join(folder, "login");
  let server: ModelServer;

  beforeAll(async () => {
    const authority = await Authority.create();
    await writeIdentity(folder, authority.ca, await authority.issueNode("a".repeat(32)));
    const tls = { credentials: tlsFolder(folder) };
    server = await serveModel(new ExactlyOnceModel(), { tls, services: [access] });
    writeFileSync(join(folder, "nodes.conf"), formatConfigFile([server.address]));
  });
  afterAll(() => server.close());

  const put = (args: readonly string[], env: Readonly<Record<string, string>>): Promise<Ran> => {
    access.logins.length = 0;
    const nodes = { KV_NODES: join(folder, "nodes.conf") };
    const all = ["put", "x", "1", "--timeout", "2000", ...args];
    return runInTerminal(command, all, { env: { ...nodes, ...env } });
  };
  const writeLogin = (text: string, mode = 0o600): void => {
    writeFileSync(loginFile, text);
    chmodSync(loginFile, mode);
  };

  it("come from flags or from the environment", async () => {
    writeLogin("# for backups\nuser=alice\npassword=secret\n");
    expect(await put(["--certs", folder, "--login", loginFile], {})).toMatchObject({ code: 0 });
    expect(access.logins).toEqual(["alice"]);
    expect(await put([], { KV_CERTS: folder, KV_LOGIN: loginFile })).toMatchObject({ code: 0 });
    expect(access.logins).toEqual(["alice"]);
    const password = { KV_USER: "alice", KV_PASSWORD: "secret" };
    expect(await put([], { KV_CERTS: folder, ...password })).toMatchObject({ code: 0 });
    expect(access.logins).toEqual(["alice"]);
  });

  it("are rejected if other users can read the file", async () => {
    writeLogin("user=alice\npassword=secret\n", 0o644);
    const { code, err } = await put(["--certs", folder, "--login", loginFile], {});
    expect(code).toBe(1);
    expect(err).toContain(`chmod 600 ${loginFile}`);
  });

  it("are never printed", async () => {
    const errors = [
      await put([], { KV_CERTS: folder, KV_USER: "alice", KV_PASSWORD: "sesame" }),
      await put([], { KV_CERTS: folder, KV_PASSWORD: "sesame" }),
    ];
    writeLogin("user=alice\npasword=sesame\n");
    errors.push(await put(["--certs", folder, "--login", loginFile], {}));
    expect(errors.map(({ code }) => code)).toEqual([1, 2, 1]);
    for (const { out, err } of errors) expect(out + err).not.toContain("sesame");
    expect(errors[2]!.err).toContain('has no line "password=..."');
  });
});
