// An application's tests, for both Jest and Vitest. consumer.package.ts defines `load`, `fake` and `runner` above them.
/* global load, fake, runner, test, expect */

async function useStore(clerk) {
  const { Queue } = await load("mprpc-raft");
  await Promise.all([clerk.put("a", "1", { ttlMs: 3_600_000 }), clerk.put("b", "2")]);
  expect(await clerk.get("a")).toBe("1");
  await clerk.put("brief", "1", { ttlMs: 1_000 });
  const queue = new Queue(clerk, "jobs");
  await queue.enqueue("delayed", { delayMs: 50 });
  let worker;
  await new Promise((resolve) => (worker = queue.work(resolve)));
  await worker.stop();
  while ((await clerk.get("brief")) !== undefined);
}

test("an embedded node and a test cluster ignore fake timers", async () => {
  const { startNode } = await load("mprpc-raft");
  const { startTestCluster } = await load("mprpc-raft/testing");
  fake();
  const node = await startNode({ dataDir: `faked-${process.pid}` });
  const cluster = await startTestCluster();
  const clerks = [node.clerk, cluster.clerk()];
  await cluster.stop(await cluster.leader());
  await Promise.all(clerks.map(useStore));
  expect(Date.now()).toBe(0);
  expect(runner.getTimerCount()).toBe(0);

  const pending = clerks.map((clerk) => clerk.get("a"));
  runner.useRealTimers();
  expect(await Promise.all(pending)).toEqual(["1", "1"]);
  await Promise.all([node.close(), cluster.close()]);
}, 120_000);
