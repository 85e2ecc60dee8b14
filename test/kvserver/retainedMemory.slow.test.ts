/** Small byte arrays share blocks of 64 KiB. A long-lived one must not pin a block of short-lived ones. */

import { expect, test } from "vitest";
import { Clerk } from "../../clerk/index.js";
import { KiB } from "../../lib/bytes.js";
import { prefixRange } from "../../proto/keyValue.js";
import { writeMethod } from "../../proto/keyValueCodecs.js";
import { startNodes } from "../support/fixtures.js";
import type { InProcessCluster } from "../support/inProcessCluster.js";
import { bufferBytesInUse } from "../support/memory.js";

type Create = (clerk: Clerk, key: string, cluster: InProcessCluster) => Promise<unknown>;

const kinds = Object.entries<Create>({
  "log entry": (clerk, key) => clerk.put(key, "value"),
  "forwarded log entry": async (_, key, cluster) => {
    const operations = [{ key: Buffer.from(key) }];
    return cluster.call(writeMethod, { operations }, await cluster.follower());
  },
  async session(_, key, { nodes }) {
    const visitor = new Clerk(nodes);
    await visitor.put(key, "value");
    await visitor.close();
  },
  lock: (clerk, key) => clerk.lock(key, { ttlMs: 3_600_000 }),
  watch: (clerk, key) => clerk.watch(key, { initial: true })[Symbol.asyncIterator]().next(),
});

test.each(kinds)("a %s does not retain the memory of the reads around it", async (_, create) => {
  const cluster = await startNodes(3);
  const clerk = cluster.clerk();
  await clerk.put("read", "v".repeat(3 * KiB));
  const reads = [prefixRange(Buffer.from("read"))];
  const count = 100;
  const createSome = async (prefix: string, total: number): Promise<number> => {
    for (let i = 0; i < total; i++) {
      await create(clerk, `${prefix}${i}`, cluster);
      await Promise.all(Array.from({ length: 22 }, () => cluster.read({ reads })));
    }
    return bufferBytesInUse();
  };
  const before = await createSome("warm-up/", 5);
  expect(((await createSome("key/", count)) - before) / count).toBeLessThan(24 * KiB);
});
