/**
 * Every credential of a user against every way to end it. For node certificates, see removedNode.slow.test.ts, and for
 * the shared secret on the RPC port, sharedSecret.slow.test.ts.
 */

import { randomBytes } from "node:crypto";
import { cpSync, existsSync, readFileSync, rmSync } from "node:fs";
import path from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { getInternals } from "../../../clerk/clerk.js";
import { callMethod } from "../../../clerk/clusterMembers.js";
import { command as certCommand } from "../../../cli/cert.js";
import { writeCa } from "../../../cli/cert/identityDirectory.js";
import { createAdminToken } from "../../../cluster/admin/http/adminTokens.js";
import { Access_Stub, AccessMethods } from "../../../proto/index.js";
import { readMethod, watchMethod } from "../../../proto/keyValueCodecs.js";
import { callServerStream } from "../../../rpc/messageStream.js";
import { callUnary } from "../../../rpc/stub.js";
import { changeAccess } from "../../support/access.js";
import { eventually, waitTimeoutMs } from "../../support/eventually.js";
import { startNodes } from "../../support/fixtures.js";
import { openHttp, requestHttp } from "../../support/httpClient.js";
import type { InProcessCluster } from "../../support/inProcessCluster.js";
import { outputOf, runInTerminal } from "../../support/terminal.js";
import { isThorough } from "../../support/thorough.js";

/** Resolves to whether one use of a credential succeeds. */
type Probe = () => Promise<boolean>;
type Probes = Record<string, Probe>;
type Kind = "password" | "token" | "certificate";
type Step = (name: string) => Promise<unknown>;

const key = Buffer.from("k");
const range = { key: key.toString("base64") };
const secrets = new Map<string, { id: Buffer; password: string }>();
let cluster: InProcessCluster;

const isOk = ({ status }: { status: number }) => status === 200;
const cert = (action: string, name: string) =>
  outputOf(runInTerminal(certCommand, [action, cluster.certs(""), name]));
const setUser: Step = (name) =>
  changeAccess(cluster, { set_user: { name, roles: ["reader"] }, before_admin: true });
const removeUser: Step = (name) => changeAccess(cluster, { remove_user: name });
const removeSecret: Step = (user) =>
  changeAccess(cluster, { remove_secret: { user, id: secrets.get(user)!.id } });
const revoke: Step = (name) => cert("revoke", name);
const revokeFile: Step = (name) => revoke(path.join(cluster.certs(name), "tls.crt"));
const deleteFiles: Step = async (name) => rmSync(cluster.certs(name), { recursive: true });
const issue: Record<Kind, Step> = {
  password: (name) => addSecret(name, false),
  token: (name) => addSecret(name, true),
  certificate: (name) => cert("client", name),
};

const allCases: [name: string, kind: Kind, ending: Step[]][] = [
  ["password-changed", "password", [issue.password]],
  ["password-removed", "password", [removeSecret]],
  ["password-user-removed", "password", [removeUser]],
  ["password-user-recreated", "password", [removeUser, setUser, issue.password]],
  ["token-revoked", "token", [removeSecret]],
  ["token-user-removed", "token", [removeUser]],
  ["token-user-recreated", "token", [removeUser, setUser, issue.token]],
  ["certificate-user-removed", "certificate", [removeUser, revoke]],
  ["certificate-user-recreated", "certificate", [removeUser, revoke, setUser, issue.certificate]],
  ["revoked-by-name", "certificate", [revoke]],
  ["revoked-by-file", "certificate", [revokeFile]],
  ["revoked-after-renewals", "certificate", [issue.certificate, issue.certificate, revoke]],
  ["revoked-without-files", "certificate", [deleteFiles, revoke]],
  ["revoked-and-reissued", "certificate", [revoke, issue.certificate]],
];
/** The sample has the cases that end with a new credential, which the test also uses. */
const cases = allCases.filter(([, kind, ending]) => isThorough || ending.at(-1) === issue[kind]);

function addSecret(user: string, is_token: boolean): Promise<void> {
  const secret = { id: randomBytes(8), password: randomBytes(32).toString("hex") };
  secrets.set(user, secret);
  return changeAccess(cluster, { add_secret: { user, is_token, ...secret } });
}

function setAuth(admin: boolean): Promise<void> {
  return changeAccess(cluster, { set_user: { name: "root", admin }, allow_disable_auth: true });
}

async function start(size: number): Promise<void> {
  const settings = { adminPort: -1, adminHost: "0.0.0.0", snapshotLogBytes: 100_000 };
  cluster = await startNodes(size, settings, { tls: true, etcd: true });
  await writeCa(cluster.certs(""), cluster.certificateAuthority!);
  await changeAccess(cluster, { set_role: { name: "reader", grants: [{ read: true }] } });
  await setAuth(true);
}

/**
 * Uses a user's present credential in every possible way. Each probe of a watch consumes one change of `key`.
 * While the credential is valid, `calls` work in either mode and after a restart.
 */
async function use(name: string, kind: Kind): Promise<{ calls: Probes; others: Probes }> {
  const certs = kind === "certificate" ? `copy-${randomBytes(4).toString("hex")}` : "anonymous";
  if (kind === "certificate")
    cpSync(cluster.certs(name), cluster.certs(certs), { recursive: true });
  const [ca, certificate, privateKey] = ["ca.crt", "tls.crt", "tls.key"]
    .map((file) => path.join(cluster.certs(certs), file))
    .map((file) => (existsSync(file) ? readFileSync(file) : undefined));
  const tls = { ca, cert: certificate, key: privateKey };
  const [admin, etcd] = [1000, 2000].map(
    (it) => `https://127.0.0.1:${cluster.nodes[0]!.port + it}`,
  );
  const password = secrets.get(name)?.password;
  const headers: Record<string, string> = {};
  const post = (body: object) => ({ tls, headers, body: JSON.stringify(body) });
  const logIn = () => requestHttp(`${etcd}/v3/auth/authenticate`, post({ name, password }));
  if (password) headers["authorization"] = JSON.parse((await logIn()).text).token;
  const basic = password ? { authorization: `Basic ${btoa(`${name}:${password}`)}` } : {};
  const connect = async () => {
    const channel = cluster.connect(0, { certs });
    if (password) await new Access_Stub(channel).Login({ user: name, password });
    return channel;
  };
  const channel = await connect();
  const read = (via = channel) => callUnary(via, readMethod, { reads: [{ key }] }).then(() => true);
  const watch = callServerStream(channel, watchMethod, { ranges: [{ key }] })[
    Symbol.asyncIterator
  ]();
  const etcdWatch = openHttp(`${etcd}/v3/watch`, post({ create_request: range }));
  onTestFinished(etcdWatch.abort);
  await Promise.all([watch.next(), etcdWatch.readLine()]);
  let isEtcdWatchOpen = true;
  return {
    calls: {
      "new connection": async () => read(await connect()),
      "etcd read": () => requestHttp(`${etcd}/v3/kv/range`, post(range)).then(isOk),
    },
    others: {
      "open connection": read,
      "admin UI": () => requestHttp(`${admin}/api/keys`, { tls, headers: basic }).then(isOk),
      "etcd administration": () =>
        requestHttp(`${etcd}/v3/auth/user/get`, post({ name })).then(isOk),
      async watch() {
        for (let next = await watch.next(); !next.done; next = await watch.next())
          if (next.value.events.length > 0) return true;
        return false;
      },
      async "etcd watch"() {
        if (isEtcdWatchOpen) {
          const line = await etcdWatch.readLine().catch(() => undefined);
          isEtcdWatchOpen = line?.includes('"events"') === true;
        }
        return isEtcdWatchOpen;
      },
    },
  };
}

async function listWorking(probes: Probes): Promise<string[]> {
  const working = [];
  for (const [name, probe] of Object.entries(probes))
    if (await probe().catch(() => false)) working.push(name);
  return working;
}

test.each(["enabled", "disabled"])(
  "credentials that end while access control is %s never work again",
  async (mode) => {
    await start(1);
    const root = cluster.clerkAs("root");
    const ended = new Map<string, Probes>();
    for (const [name, kind] of cases) {
      await setUser(name);
      await issue[kind](name);
      const { calls, others } = await use(name, kind);
      ended.set(name, { ...calls, ...others });
    }
    await root.put(key, "before");
    for (const [name, probes] of ended)
      expect(await listWorking(probes), `case: ${name}`).toEqual(Object.keys(probes));

    await setAuth(mode === "enabled");
    for (const [name, , ending] of cases) for (const step of ending) await step(name);
    // Each port looks for connections with revoked certificates once a second. These probes wait until it has closed them.
    const last = ended.get(cases.at(-1)![0])!;
    expect(await listWorking(last)).toEqual(expect.not.arrayContaining(["watch", "etcd watch"]));
    const expectEnded = async (stage: string): Promise<void> => {
      await root.put(key, stage);
      for (const [name, probes] of ended)
        expect(await listWorking(probes), `${name}, ${stage}`).toEqual([]);
    };
    await expectEnded("at once");

    await setAuth(true);
    const reissued = [
      await use("password-changed", "password"),
      await use("token-user-recreated", "token"),
      await use("certificate-user-recreated", "certificate"),
      await use("revoked-and-reissued", "certificate"),
    ];
    const stages = {
      disabled: () => setAuth(false),
      restarted: () => cluster.restartAll(),
      async "restarted from a snapshot"() {
        const { raft } = cluster.node(0);
        const { commitIndex } = raft.status();
        await root.put("filler", new Uint8Array(200_000));
        await eventually("a snapshot", async () => raft.status().snapshotIndex > commitIndex);
        await cluster.restartAll();
      },
      enabled: () => setAuth(true),
    };
    for (const [stage, enter] of Object.entries(stages)) {
      await enter();
      await expectEnded(stage);
      for (const { calls } of reissued)
        expect(await listWorking(calls), `case: ${stage}`).toEqual(Object.keys(calls));
    }
  },
);

test("a member's removal ends etcd tokens and their watches, but no other login", async () => {
  await start(3);
  await setUser("ada");
  await issue.token("ada");
  const { calls, others } = await use("ada", "token");
  const root = cluster.clerkAs("root");
  await root.members.remove(2);
  await root.put(key, "after");
  const kept = ["new connection", "open connection", "admin UI", "watch"];
  expect(await listWorking({ ...calls, ...others })).toEqual(kept);
  await setAuth(false);
  expect(await listWorking(calls)).toEqual(["new connection"]);
});

test("removing the user root does not lock out the holders of the shared secret", async () => {
  const secret = randomBytes(32).toString("hex");
  cluster = await startNodes(1, {}, { secret });
  const clerk = cluster.clerk({ secret });
  const changes = [
    { set_user: { name: "root" } },
    { remove_user: "root" },
    { set_user: { name: "root", admin: true } },
  ];
  for (const change of changes) {
    await callMethod(getInternals(clerk).calls, AccessMethods.Change, change);
    await expect(clerk.put(key, "v")).resolves.toBeDefined();
  }
});

test("a rotation of the secret ends the admin port's tokens", async () => {
  const secret = [randomBytes(32).toString("hex"), randomBytes(32).toString("hex")];
  cluster = await startNodes(1, { adminPort: -1 }, { secret, etcd: true });
  const url = `http://127.0.0.1:${cluster.nodes[0]!.port + 1000}/api/keys`;
  const tokens = secret.map((it) => createAdminToken(it, Date.now() + 3_600_000));
  const getStatuses = () =>
    Promise.all(
      tokens.map(
        async (it) => (await fetch(url, { headers: { authorization: `Bearer ${it}` } })).status,
      ),
    );
  await expect.poll(getStatuses, { timeout: waitTimeoutMs }).toEqual([200, 200]);
  secret.pop();
  await cluster.restartAll();
  await expect.poll(getStatuses, { timeout: waitTimeoutMs }).toEqual([200, 401]);
});
