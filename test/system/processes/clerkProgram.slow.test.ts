import { expect, test } from "vitest";
import { startTestCluster } from "../../../embed/testing/index.js";
import { runClerkProgram } from "../../support/clerkProgram.js";
import { startProcesses } from "../../support/fixtures.js";
import { freePorts } from "../../support/freePorts.js";

test("the Clerk test program verifies 500 values, also on its second run", async () => {
  const cluster = await startProcesses(3);
  const first = await runClerkProgram("-f", cluster.nodesFile);
  expect(first).toMatchObject({ code: 0, err: "" });
  expect(first.out).toMatch(/^put x=499, get returned 499\n[^]*\nOK: 500 of 500 values matched/);
  const second = await runClerkProgram("-f", cluster.nodesFile, "-n", "2", "--key", "y");
  expect(second.out).toMatch(/^put y=1, get returned 1\nput y=0, get returned 0\nOK: 2 of 2/);
});

test("it exits with 1 at the first mismatch", async () => {
  await using cluster = await startTestCluster();
  const intruder = cluster.clerk();
  const { host, port } = cluster.nodes[0]!;
  const running = runClerkProgram("-f", `${host}:${port}`, "-n", "1000000000");
  const hasExited = running.then(() => true);
  while (!(await Promise.race([hasExited, Promise.resolve(false)])))
    await intruder.put("x", "wrong");
  const { code, out, err } = await running;
  expect(code).toBe(1);
  expect(err).toMatch(/mismatch: put x="\d+", but get returned "wrong"/);
  expect(out).not.toContain("OK");
});

test("it exits with 1 when no node responds, and with 2 without a config file", async () => {
  const [port] = await freePorts(1);
  expect((await runClerkProgram("-f", `127.0.0.1:${port}`, "--timeout", "100")).code).toBe(1);
  expect((await runClerkProgram()).code).toBe(2);
});
