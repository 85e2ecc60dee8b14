import { expect, test } from "vitest";
import { eventually } from "../../support/eventually.js";
import { execute, Subprocess } from "../../support/subprocess.js";
import { createCluster, curlFlags, hasProgram, killLeader, startCluster } from "./support.js";

const hasCurl = hasProgram("curl --version", "the Debian package curl");
const toBase64 = (text: string): string => Buffer.from(text).toString("base64");

test.skipIf(!hasCurl)("curl reads, writes and watches across the leader's death", async () => {
  const cluster = await createCluster();
  const addresses = await startCluster(cluster);
  const address = addresses[await cluster.follower()]!;
  const toArgs = (path: string, body?: object): string[] => [
    ...curlFlags,
    ...(body === undefined ? [] : ["--data", JSON.stringify(body)]),
    `http://${address}${path}`,
  ];
  const curl = async (path: string, body?: object) =>
    (await execute("curl", toArgs(path, body))).stdout;
  const key = toBase64("greeting");

  expect(JSON.parse(await curl("/version"))).toHaveProperty("etcdserver");
  const watch = new Subprocess(toArgs("/v3/watch", { create_request: { key } }), {}, "curl");
  await watch.prints('"created":true');
  const { ID } = JSON.parse(await curl("/v3/lease/grant", { TTL: 600 })) as { ID: string };
  await curl("/v3/kv/put", { key, value: toBase64("before"), lease: ID });
  await watch.prints(toBase64("before"));

  await killLeader(cluster);
  await eventually("the node to be ready", () => curl("/readyz").catch(() => false));
  expect(JSON.parse(await curl("/health"))).toMatchObject({ health: "true" });
  expect(await curl("/livez")).toContain("ok");
  expect(await curl("/metrics")).toContain("# TYPE");
  expect(JSON.parse(await curl("/v3/lease/keepalive", { ID }))).toMatchObject({
    result: { ID, TTL: "600" },
  });
  await curl("/v3/kv/put", { key, value: toBase64("after"), ignore_lease: true });
  await watch.prints(toBase64("after"));
  expect(JSON.parse(await curl("/v3/kv/range", { key }))).toMatchObject({
    kvs: [{ value: toBase64("after"), version: "2", lease: ID }],
  });
});
