import { expect, onTestFinished, test } from "vitest";
import { eventually } from "../../support/eventually.js";
import { freePorts } from "../../support/freePorts.js";
import { requestHttp } from "../../support/httpClient.js";
import { InProcessCluster } from "../../support/inProcessCluster.js";
import { stallSnapshots } from "../../support/stallSnapshots.js";

test("a starting node is live on both HTTP ports, and says why it is not ready", async () => {
  const [adminPort] = await freePorts(1);
  const settings = { adminPort: adminPort!, snapshotLogBytes: 1_000 };
  const cluster = await InProcessCluster.start(1, settings, { etcd: true });
  onTestFinished(() => cluster.close());
  await cluster.clerk().put("key", "v".repeat(2_000));
  await eventually("a snapshot", async () => cluster.node(0).raft.status().snapshotIndex > 0);
  await cluster.stop(0);
  const get = (path: string): Promise<string[]> =>
    Promise.all(
      [`127.0.0.1:${adminPort}`, cluster.etcdAddresses[0]].map((address) =>
        requestHttp(`http://${address}${path}`).then(
          ({ status, text }) => `${status} ${text.trim()}`,
          () => "no response",
        ),
      ),
    );
  const areOk = async (path: string) => (await get(path)).every((text) => text === "200 ok");
  const [verify, load] = [stallSnapshots("verify"), stallSnapshots("read")];

  const started = cluster.start(0);
  await eventually("the node to be live", () => areOk("/livez"));
  for (const text of await get("/readyz"))
    expect(text).toBe("503 the node is verifying its data directory");

  verify();
  await started;
  await eventually("the snapshot to be opened", async () =>
    cluster.node(0).server.status.loading?.includes("0%"),
  );
  expect(await get("/livez")).toEqual(["200 ok", "200 ok"]);
  for (const text of await get("/readyz"))
    expect(text).toMatch(/^503 .*the node is loading a snapshot \(0%\)/s);

  load();
  await eventually("the node to be ready", () => areOk("/readyz"));
});
