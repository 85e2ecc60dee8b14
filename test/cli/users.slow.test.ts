import { spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { Readable } from "node:stream";
import { afterAll, beforeAll, expect, it } from "vitest";
import { withAccess } from "../../cli/accessClient.js";
import type { Command } from "../../cli/commandLine.js";
import { command as doctor } from "../../cli/doctor.js";
import { command as kv } from "../../cli/kv.js";
import { command as role } from "../../cli/role.js";
import { command as status } from "../../cli/status.js";
import { command as user } from "../../cli/user.js";
import { endOfKeys } from "../../proto/keyValue.js";
import { waitForDiagnosis, waitTimeoutMs } from "../support/eventually.js";
import { InProcessCluster } from "../support/inProcessCluster.js";
import { mprpcScript } from "../support/processCluster.js";
import { shareTempDir } from "../support/tempDir.js";
import {
  outputOf,
  runInTerminal,
  type CommandResult,
  type TestTerminal,
} from "../support/terminal.js";
import { hasTool } from "../support/tools.js";

const directory = shareTempDir();
let cluster: InProcessCluster;

beforeAll(async () => (cluster = await InProcessCluster.start(3)));
afterAll(() => cluster.close());

function run(
  command: Command,
  line: string,
  login = "",
  provided: Partial<TestTerminal> = {},
): Promise<CommandResult> {
  const args = line.split(" ").map((arg) => (arg === '""' ? "" : arg));
  const env = { KV_NODES: cluster.nodesFile, KV_LOGIN: login || undefined };
  return runInTerminal(command, [...args, "--timeout", `${waitTimeoutMs}`], { env, ...provided });
}

const output = (...args: Parameters<typeof run>) => outputOf(run(...args));

it("show key and range permissions, and preserve them when a role is updated", async () => {
  const [a, b] = [Buffer.from("a"), Buffer.from("b")];
  const range_grants = [
    { key: a, read: true, write: true },
    { key: a, end: b, read: true },
    { key: b, end: endOfKeys, write: true },
  ];
  const terminal = { env: { KV_NODES: cluster.nodesFile } } as unknown as TestTerminal;
  const change = { set_role: { name: "ranger", range_grants }, sets_range_grants: true };
  await withAccess({}, terminal, (access) => access.change(change));
  await output(role, "set ranger --read c/");
  const permissions = "(read a) (write a) (read from a to b) (write from b)";
  expect(await output(role, "list")).toBe(`ranger --read c/ ${permissions}\n`);
  await output(role, "remove ranger");
});

it("create users, and grant and revoke permissions", async () => {
  const root = join(directory, "root");
  const ada = join(directory, "ada");
  // Users can be fully set up before access control is enforced.
  await output(role, "set writer --read a/ --write a/");
  await output(user, `set ada --role writer --before-admin --token ${ada}`);
  await output(user, "set root --admin --password", "", {
    stdin: Readable.from([Buffer.from("pass word\n")]),
  });
  writeFileSync(root, "user=root\npassword=pass word\n", { mode: 0o600 });
  expect((await run(user, "list")).err).toMatch(/no read permission|log in/);

  await output(kv, "put a/x 1", ada);
  expect((await run(kv, "put b/x 1", ada)).err).toContain("permission denied");
  expect((await run(user, "list", ada)).code).toBe(1);

  expect(await output(role, "list", root)).toBe("writer --read a/ --write a/\n");
  const id = /ada --role writer \(token ([0-9a-f]+)\)\n/;
  const users = await output(user, "list", root);
  expect(users).toMatch(id);
  expect(users).toContain("root --admin --password\n");

  await output(user, 'set ada --role ""', root);
  expect((await run(kv, "put a/x 1", ada)).err).toContain("permission denied");
  for (const [command, line, problem] of [
    [user, "remove adda", "cert revoke DIR adda"],
    [user, `revoke adda ${id.exec(users)![1]}`, "no user adda"],
    [user, "revoke ada 00", "no token 00"],
    [role, "remove writers", "no role writers"],
  ] as const)
    expect(await run(command as typeof user, line, root)).toMatchObject({
      code: 1,
      err: expect.stringContaining(problem),
    });
  expect(await output(user, `revoke ada ${id.exec(users)![1]}`, root)).toContain("Revoked token");
  expect((await run(kv, "put a/x 1", ada)).err).toContain("authentication failed");
  expect(await output(user, "remove ada", root)).toContain("cert revoke DIR ada");
  expect(await output(role, "remove writer", root)).toBe("Removed role writer\n");
  expect(await output(user, "list", root)).toBe("root --admin --password\n");

  // Removing the last administrator would lock out user management.
  expect((await run(user, "remove root", root)).err).toContain("at least one administrator");
  const secrets = ["new", "new"];
  await output(user, "set root --password", root, { secrets });
  expect((await run(user, "list", root)).err).toContain("wrong user or password");
});

it("write a token to an owner-only file and never print it", async () => {
  const file = join(directory, "token");
  const printed = await run(user, `set bob --token ${file}`, "", {
    env: { KV_NODES: cluster.nodesFile, KV_USER: "root", KV_PASSWORD: "new" },
  });
  expect(printed).toMatchObject({ code: 0, err: "" });
  expect(statSync(file).mode & 0o777).toBe(0o600);
  const token = /^user=bob\npassword=(.{43})\n$/.exec(readFileSync(file, "utf8"))![1]!;
  expect(printed.out).not.toContain(token);
});

it("let the doctor inspect nodes that hide their details from unauthenticated clients", async () => {
  const anonymous = await run(doctor, `-f ${cluster.nodesFile}`);
  expect(anonymous).toMatchObject({ code: 1, err: "" });
  expect(anonymous.out).not.toContain("Healthy");
  expect(anonymous.out).toContain("Authenticate as a user with read permission for all keys");
  const env = { KV_USER: "root", KV_PASSWORD: "new" };
  await waitForDiagnosis(async () => {
    const { code, out } = await run(doctor, `-f ${cluster.nodesFile}`, "", { env });
    expect(out).toMatch(
      /^Cluster ID: [0-9a-f]{32}\nHistory: .*\nHealthy\. Tolerates 1 node failure\.\n\nnotice: Users and roles are no security boundary.*\n.*\n.*\n  See: npx mprpc-raft docs troubleshooting users-without-tls\n$/,
    );
    expect(code).toBe(0);
  });
});

it("limit status to what the nodes report to a user with restricted permissions", async () => {
  const [, row] = (await output(status, `-f ${cluster.nodesFile}`)).split("\n");
  expect(row).toMatch(/^0 +\S+ +[a-z-]+ +\d+( +-){7} +\d+\.\d+\S+( +-){2} +details require/);
  const [json] = (await output(status, `-f ${cluster.nodesFile} --json`)).split("\n");
  expect(JSON.parse(json!)).toHaveProperty("status.term");
  expect(JSON.parse(json!)).not.toHaveProperty("status.keys");
  // Without the voters, the verdict would count learners toward the quorum.
  expect(JSON.parse(json!)).toHaveProperty("status.voters.0", 0);
});

it("change nothing if the password confirmation does not match", async () => {
  const { err } = await run(user, "set root --password", "", {
    env: { KV_NODES: cluster.nodesFile, KV_USER: "root", KV_PASSWORD: "new" },
    secrets: ["newer", "never"],
  });
  expect(err).toContain("passwords do not match");
});

it.runIf(hasTool("script"))("don't echo a password that is typed on a terminal", async () => {
  const line = `${process.execPath} ${mprpcScript} user set root --password`;
  const env = { ...process.env, KV_NODES: cluster.nodesFile, KV_USER: "root", KV_PASSWORD: "new" };
  // `script` runs the command in a pseudo-terminal.
  const child = spawn("script", ["-qec", line, "/dev/null"], { env });
  let shown = "";
  child.stdout.on("data", (chunk: Buffer) => {
    shown += chunk.toString();
    if (shown.endsWith("password: ")) child.stdin.write("sesame\r");
  });
  expect(await once(child, "close")).toEqual([0, null]);
  expect(shown).toBe("New password: \r\nConfirm password: \r\n");
});
