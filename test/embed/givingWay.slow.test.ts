/** An owner that its peers can't reach gives way to an attached process. */

import { expect, test } from "vitest";
import { eventually } from "../support/eventually.js";
import { freePorts } from "../support/freePorts.js";
import { planInstances, secret, start, startProcess } from "./instances.js";

test("a process with the wrong secret gives the node back, and its calls carry on", async () => {
  const [first, second] = await planInstances(2);
  const [web, peer] = await Promise.all([startProcess(first!), startProcess(second!)]);
  const visitor = await start({ ...first!, secret: secret.repeat(2) });
  const roles: string[] = [];
  visitor.on("role", (role) => roles.push(role));
  await visitor.clerk.add("count", 1);
  web.child.kill("SIGTERM");
  await eventually("the takeover", async () => visitor.role === "owner");
  const pending = visitor.clerk.add("count", 1);
  const restarted = await startProcess(first!, "attached");
  expect(await pending).toBe(2);
  await eventually("the visitor to attach", async () => visitor.role === "attached");
  expect(roles).toEqual(["owner", "attached"]);
  await restarted.prints("owner");
  expect(peer.out).toBe("owner\n");
});

test("a founder that listens elsewhere gives way, unlike a reachable owner and a sole member", async () => {
  const [[first, second], [sole]] = [await planInstances(2), await planInstances(1)];
  // These two are older than the owner that gives way, so their time is up first.
  await Promise.all([startProcess(second!), startProcess(sole!)]);
  const [port] = await freePorts(1);
  const visitor = await startProcess({ ...first!, listen: `127.0.0.1:${port}` });
  const bystanders = [await start(second!), await start(sole!)];
  const web = await start(first!);
  await web.clerk.put("x", "1");
  await visitor.prints("attached");
  for (const { clerk } of bystanders) await clerk.put("y", "1");
  expect([web, ...bystanders].map(({ role }) => role)).toEqual(["owner", "attached", "attached"]);
});
