/** A Clerk behind tunnels, load balancers and firewalls. */

import { randomBytes } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { expect, it, onTestFinished } from "vitest";
import { Clerk, reservedPrefix, type ClerkSettings } from "../../../clerk/index.js";
import { addUser, startSecured } from "../../support/access.js";
import { bytes } from "../../support/bytes.js";
import { InProcessCluster } from "../../support/inProcessCluster.js";
import { Tunnel } from "../../support/tunnel.js";

function closeLater<T extends { close(): Promise<void> }>(resource: T): T {
  onTestFinished(() => resource.close());
  return resource;
}

function connect(tunnels: readonly Tunnel[], settings?: ClerkSettings): Clerk {
  return closeLater(
    new Clerk(
      tunnels.map((each) => each.address),
      { discover: false, ...settings },
    ),
  );
}

it("a follower forwards with the caller's permissions", async () => {
  const cluster = closeLater(await startSecured(3));
  await addUser(cluster, "ada", [{ prefix: bytes("a"), read: true, write: true }]);
  const tunnel = await Tunnel.to(cluster.nodes[await cluster.follower()]!);
  const ada = connect([tunnel], { tls: cluster.certs("ada") });
  await ada.put("a", "1");
  await ada.namespace("a/").withLock("x", () => {});
  expect(await ada.count({ prefix: `${reservedPrefix}a` })).toBe(0);
  for (const call of [
    () => ada.put("b", "1"),
    () => ada.get("b"),
    () => ada.namespace("b/").lock("x"),
    () => ada.count({ prefix: reservedPrefix }),
    () => ada.setRetention({ maxAgeMs: 1 }),
    () => ada.members.add("127.0.0.1:1"),
    () => ada.members.remove(0),
  ])
    await expect(call()).rejects.toMatchObject({ code: "PERMISSION_DENIED" });
  const anonymous = connect([tunnel], { tls: cluster.certs("anonymous") });
  await expect(anonymous.members.remove(0)).rejects.toMatchObject({ code: "UNAUTHENTICATED" });
  await connect([tunnel], { tls: cluster.certs("root") }).setRetention({ maxAgeMs: 60_000 });
});

it("status names the members that it can't reach", async () => {
  const cluster = closeLater(await InProcessCluster.start(3));
  const tunnel = await Tunnel.to(cluster.nodes[1]!);
  const statuses = await connect([tunnel]).status({ timeoutMs: 60_000 });
  expect(statuses.map(({ id, status }) => [id, status?.nodeId])).toEqual([
    [0, undefined],
    [1, 1],
    [2, undefined],
  ]);
});

it("addresses may swap their nodes, and swap them back", async () => {
  const cluster = closeLater(await InProcessCluster.start(3));
  const tunnels = await Promise.all(cluster.nodes.map((node) => Tunnel.to(node)));
  const clerk = connect(tunnels);
  for (const [round, ids] of [
    [0, 1, 2],
    [1, 2, 0],
    [2, 2, 2],
    [0, 1, 2],
  ].entries()) {
    for (const [at, tunnel] of tunnels.entries()) {
      tunnel.target = cluster.nodes[ids[at]!]!;
      tunnel.reset();
    }
    expect(await clerk.add("rounds", 1)).toBe(round + 1);
    await clerk.status();
  }
  await cluster.stop(2);
  expect(await clerk.get("rounds")).toBe("4");
});

it("a lock and a watch survive a connection that a firewall drops silently", async () => {
  const cluster = closeLater(await InProcessCluster.start(1));
  const tunnel = await Tunnel.to(cluster.nodes[0]!);
  const ttlMs = 6_000;
  const lock = await connect([tunnel]).lock("x", { ttlMs });
  const events = connect([tunnel]).watch("k");
  await events.ready();
  const event = events.next();
  tunnel.dropSilently();
  await cluster.clerk().put("k", "1");
  await sleep(ttlMs);
  expect(lock.signal.aborted).toBe(false);
  expect((await event).value).toMatchObject({ value: "1" });
});

it("a wrong secret fails a call that has no deadline", async () => {
  const [secret, wrong] = [randomBytes(32).toString("hex"), randomBytes(32).toString("hex")];
  const cluster = closeLater(await InProcessCluster.start(1, {}, { secret: [secret] }));
  await expect(cluster.clerk({ secret: wrong }).lock("x")).rejects.toMatchObject({
    code: "UNAUTHENTICATED",
    message: expect.stringContaining("secret") as string,
  });
});

it("a call whose deadline passes during the TLS handshake has reached no node", async () => {
  const secret = randomBytes(32).toString("hex");
  const cluster = closeLater(await InProcessCluster.start(1, {}, { secret }));
  const tunnel = await Tunnel.to(cluster.nodes[0]!);
  tunnel.passesReply = () => false;
  const removal = connect([tunnel], { secret }).members.remove(1, { timeoutMs: 100 });
  await expect(removal).rejects.toMatchObject({ mayHaveHappened: false });
});
