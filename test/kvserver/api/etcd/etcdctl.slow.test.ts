import { spawn } from "node:child_process";
import { randomBytes } from "node:crypto";
import { existsSync } from "node:fs";
import path from "node:path";
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { command as data } from "../../../../cli/data.js";
import { command as restore } from "../../../../cli/restore.js";
import { ElectionDescriptor, LockDescriptor } from "../../../../kvserver/api/etcd/gen/services.js";
import { toHex } from "../../../../lib/bytes.js";
import { addUser, changeAccess, startSecured } from "../../../support/access.js";
import { eventually } from "../../../support/eventually.js";
import { closeAfterTest, startNodes } from "../../../support/fixtures.js";
import { freePorts } from "../../../support/freePorts.js";
import { InProcessCluster, quickElections } from "../../../support/inProcessCluster.js";
import { tempDir } from "../../../support/tempDir.js";
import { runInTerminal } from "../../../support/terminal.js";
import { hasTool } from "../../../support/tools.js";
import { Caller } from "./caller.js";
import { environment, etcdctl } from "./etcdctl.js";
import { RealEtcd } from "./realEtcd.js";

/** A `LockResponse` or a `CampaignResponse`. */
interface Won {
  readonly key: string;
  readonly leader?: Won;
}

describe.skipIf(!hasTool("etcdctl", "version") || !hasTool("etcd"))("etcdctl", () => {
  let etcd: RealEtcd;
  let cluster: InProcessCluster;

  beforeAll(async () => {
    [etcd, cluster] = await Promise.all([
      RealEtcd.start(),
      InProcessCluster.start(3, {}, { etcd: true }),
    ]);
  });
  afterAll(() => Promise.all([etcd.stop(), cluster.close()]));

  test("prints the same output as against etcd", async () => {
    const commands = [
      "put a 1",
      "put a 2 --prev-kv",
      "put b/1 x",
      "put b/2 y",
      "get a",
      "get --prefix b/ --sort-by=MODIFY --order=DESCEND --limit=1",
      "get a --rev=2 --consistency=s",
      "get a --rev=100",
      "get --prefix b/ --count-only -w fields",
      "put c 1 --lease=123",
      "lease timetolive 123",
      "lease revoke 123",
      "del --prefix b/ --prev-kv",
      "compaction 3",
      "get a --rev=2",
      "alarm list",
      "user list",
      "role add reader",
      "role grant-permission reader read b/ --prefix",
      "role grant-permission reader readwrite a",
      "role grant-permission reader write c e",
      "role grant-permission reader read x --from-key",
      "role get reader",
      "role grant-permission reader read c e",
      "role revoke-permission reader x --from-key",
      "role revoke-permission reader x",
      "role get reader",
      "auth enable",
      "user add root:secret",
      "user grant-role root root",
      "role add writer",
      "auth enable",
      "get a",
      "user add ada:secret --user root:secret",
      "user grant-role ada reader --user root:secret",
      "put a 3 --user ada:secret",
      "put a1 3 --user ada:secret",
      "get a b --user ada:secret",
      "get c d --user ada:secret",
      "get d f --user ada:secret",
      "--user root:secret get a",
      "--user root:secret user delete root",
      "--user root:secret role delete root",
      "--user root:secret user revoke-role root root",
      "--user root:secret auth disable",
      "get a",
    ];
    for (const command of commands) {
      const [ofEtcd, own] = await Promise.all(
        [etcd.address, cluster.etcdAddresses.join(",")].map((address) => etcdctl(address, command)),
      );
      expect({ command, prints: withoutIds(own!) }).toEqual({
        command,
        prints: withoutIds(ofEtcd!),
      });
    }
  });

  test("mirrors all keys and subsequent changes from etcd to a cluster", async () => {
    const args = ["make-mirror", cluster.etcdAddresses[0]!, "--prefix=moved/"];
    const mirror = spawn("etcdctl", args, { env: environment(etcd.address), stdio: "ignore" });
    const clerk = cluster.clerk();
    for (const key of ["moved/1", "moved/2"]) {
      await etcdctl(etcd.address, `put ${key} value`);
      expect(await eventually(`${key} to be copied`, () => clerk.get(key))).toBe("value");
    }
    mirror.kill();
  });

  test("mirrors all keys back to etcd, without their leases", async () => {
    const own = cluster.etcdAddresses[0]!;
    const [, lease] = (await etcdctl(own, "lease grant 1000")).split(" ");
    await etcdctl(own, `put back/1 value --lease=${lease}`);
    const args = ["make-mirror", etcd.address, "--prefix=back/"];
    const mirror = spawn("etcdctl", args, { env: environment(own), stdio: "ignore" });
    onTestFinished(() => void mirror.kill());
    const caller = closeAfterTest(new Caller(etcd.address));
    await caller.untilThere("back/1");
    await etcdctl(own, "put back/2 value");
    await caller.untilThere("back/2");
    expect(await etcdctl(etcd.address, "get back/1 -w fields")).toContain('"Lease" : 0\n');
  });

  test("saves a snapshot that mprpc-raft verifies and restores", async () => {
    const [file, dataDir] = [path.join(tempDir(), "snapshot.db"), tempDir()];
    const value = "v".repeat(600_000);
    await cluster.clerk().put("saved", value);
    const follower = cluster.etcdAddresses[await cluster.follower()]!;
    expect(await etcdctl(follower, `snapshot save ${file}`)).toContain("Snapshot saved");
    expect(await runInTerminal(data, ["verify", file])).toMatchObject({ code: 0 });
    const argv = [file, "--peers", "127.0.0.1:1", "--data-dir", dataDir];
    expect(await runInTerminal(restore, argv)).toMatchObject({ code: 0 });
    const restored = await startNodes(1, {}, { dataDir });
    expect(await restored.get("saved")).toBe(value);
  });

  test("saves no snapshot from a node without a leader", async () => {
    const pair = await startNodes(2, { ...quickElections, requestTimeoutMs: 500 }, { etcd: true });
    const follower = await pair.follower();
    await pair.stopAll(follower);
    const file = path.join(tempDir(), "snapshot.db");
    const output = await etcdctl(pair.etcdAddresses[follower]!, `snapshot save ${file}`);
    expect(output).toMatch(/FailedPrecondition.*backup --stale/);
    expect(existsSync(file)).toBe(false);
  });

  test("saves a snapshot of etcd, for which mprpc-raft restore points to make-mirror", async () => {
    const file = path.join(tempDir(), "snapshot.db");
    await etcdctl(etcd.address, `snapshot save ${file}`);
    const { err } = await runInTerminal(restore, [file, "--peers=none", "--data-dir", tempDir()]);
    expect(err).toMatch(/snapshot of etcd.*etcdctl make-mirror/);
  });

  test("holds a lock while a command runs", async () => {
    expect(await etcdctl(cluster.etcdAddresses[1]!, "lock door echo held")).toContain("held");
  });

  test.each([
    { command: "lock .mprpc/locks/x", service: LockDescriptor, method: "Lock" },
    {
      command: "elect .mprpc/elections/x etcdctl",
      service: ElectionDescriptor,
      method: "Campaign",
    },
  ])("$command, $method and Clerks share one FIFO queue", async ({ command, service, method }) => {
    const args = command.split(" ");
    const [clerk, caller] = [cluster.clerk(), new Caller(cluster.etcdAddresses[0]!)];
    onTestFinished(() => caller.close());
    const acquired: string[] = [];
    // Each client starts to acquire, and returns the function that releases.
    const clients = {
      clerk() {
        const held = method === "Lock" ? clerk.lock("x") : clerk.election("x").campaign("clerk");
        void held.then(() => acquired.push("clerk"));
        return async () => (await held)[Symbol.asyncDispose]();
      },
      etcdctl() {
        const child = spawn("etcdctl", args, { env: environment(cluster.etcdAddresses[1]!) });
        onTestFinished(() => void child.kill("SIGKILL"));
        child.stdout.once("data", () => acquired.push("etcdctl"));
        return () => child.kill("SIGINT");
      },
      rpc() {
        const request = { name: Buffer.from(args[1]!), lease: 0n };
        const held = caller.call(service, method, request) as Promise<{ reply: Won }>;
        void held.then(() => acquired.push("rpc"));
        return async () => {
          const { reply } = await held;
          return clerk.delete((reply.leader ?? reply).key);
        };
      },
    };
    // Each kind of client hands over to each other kind.
    const order = ["clerk", "etcdctl", "rpc", "clerk", "rpc", "etcdctl", "clerk"] as const;
    const releases: (() => unknown)[] = [];
    const queue = { prefix: `${args[1]}/` };
    for (const kind of order) {
      const length = releases.push(clients[kind]());
      await eventually(`${kind} to join`, async () => (await clerk.count(queue)) === length);
    }
    for (const [at, release] of releases.entries()) {
      await eventually(`${order[at]} to acquire`, async () => acquired.length > at);
      expect(await clerk.count(queue)).toBe(order.length - at);
      expect(acquired).toEqual(order.slice(0, at + 1));
      await release();
    }
  });

  test("sees a Clerk's lease under the same ID", async () => {
    const { id } = await cluster.clerk().lease({ ttlMs: 600_000 });
    expect(await etcdctl(cluster.etcdAddresses[0]!, `lease timetolive ${toHex(id)}`)).toContain(
      `lease ${toHex(id)} granted with TTL(600s)`,
    );
  });
});

describe.skipIf(!hasTool("etcdctl", "version"))("etcdctl over TLS", () => {
  let cluster: InProcessCluster;
  let endpoint: string;

  beforeAll(async () => {
    const [port] = await freePorts(1);
    endpoint = `https://127.0.0.1:${port}`;
    cluster = await startSecured(1, { etcdPort: port });
    await addUser(cluster, "ada", [{ prefix: Buffer.from("ada/"), read: true, write: true }]);
  });
  afterAll(() => cluster.close());

  const trusting = (): string => `--cacert ${cluster.certs("anonymous")}/ca.crt`;

  function asOwnerOf(user: string, command: string): Promise<string> {
    const directory = cluster.certs(user);
    const identity = `--cert ${directory}/tls.crt --key ${directory}/tls.key`;
    return etcdctl(endpoint, `${trusting()} ${identity} ${command}`);
  }

  test("authenticates as the user in its certificate", async () => {
    expect(await asOwnerOf("ada", "put ada/1 x")).toBe("OK\n");
    expect(await asOwnerOf("ada", "put bob/1 x")).toContain("permission denied");
  });

  test("needs a password if it has only the CA certificate", async () => {
    expect(await etcdctl(endpoint, `${trusting()} put ada/2 x`)).toContain("user name is empty");
    const id = randomBytes(8);
    await changeAccess(cluster, { add_secret: { user: "ada", password: "secret", id } });
    expect(await etcdctl(endpoint, `${trusting()} --user ada:secret put ada/2 x`)).toBe("OK\n");
  });
});

/** Starts a node without users, and returns a function that runs etcdctl with only the CA certificate. */
async function startWithoutUsers(settings: object): Promise<(command: string) => Promise<string>> {
  const [etcdPort] = await freePorts(1);
  const all = { ...settings, etcdPort: etcdPort! };
  const cluster = await InProcessCluster.start(1, all, { tls: true });
  onTestFinished(() => cluster.close());
  const caFlag = `--cacert ${cluster.certs("anonymous")}/ca.crt`;
  return (command) => etcdctl(`https://127.0.0.1:${etcdPort}`, `${caFlag} ${command}`);
}

describe.skipIf(!hasTool("etcdctl", "version"))("etcdctl with server-only TLS", () => {
  test("is rejected by default, with an error that names the setting", async () => {
    const run = await startWithoutUsers({});
    for (const command of ["put a 1", "get a", "watch a", "user add root:secret"])
      expect(await run(command)).toContain("clientAccess=anonymous");
  });

  test("has full access with clientAccess=anonymous, until it enables authentication", async () => {
    const run = await startWithoutUsers({ clientAccess: "anonymous" });
    expect(await run("put greeting hello")).toBe("OK\n");
    expect(await run("get greeting")).toBe("greeting\nhello\n");
    await run("user add root:secret");
    await run("user grant-role root root");
    expect(await run("auth enable")).toBe("Authentication Enabled\n");
    expect(await run("get greeting")).toContain("user name is empty");
    expect(await run(`snapshot save ${path.join(tempDir(), "db")}`)).toContain(
      "user name is empty",
    );
    expect(await run("--user root:secret get greeting")).toBe("greeting\nhello\n");
  });
});

function withoutIds(output: string): string {
  return output.replaceAll(/"(ClusterID|MemberID|RaftTerm)" : \d+/g, "$1");
}
