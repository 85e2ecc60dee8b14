import { expect, test } from "vitest";
import type { LeaseList } from "../../kvserver/api/admin/storeApiTypes.js";
import { eventually } from "../support/eventually.js";
import { freePorts } from "../support/freePorts.js";
import { requestHttp } from "../support/httpClient.js";
import { tempDir } from "../support/tempDir.js";
import { runProgram, start } from "./instances.js";

test("the owner and an attached process are listed by name, since they have no address", async () => {
  const [adminPort] = await freePorts(1);
  const options = { dataDir: tempDir(), settings: { adminPort: adminPort! } };
  const { clerk } = await start(options);
  runProgram(`const { clerk } = await startNode(${JSON.stringify(options)});
    for await (const _ of clerk.watch("x"));`);
  const watch = clerk.watch("x")[Symbol.asyncIterator]();
  watch.next().catch(() => {});
  const owner = `application (pid ${process.pid})`;

  const peers = await eventually("both watchers", async () => {
    const { text } = await requestHttp(`http://127.0.0.1:${adminPort}/api/leases`);
    const { watchers } = JSON.parse(text) as LeaseList;
    return watchers.length === 2 && watchers.map(({ peer }) => peer);
  });
  expect(peers.toSorted()).toEqual(["application (attached process)", owner]);
});
