import { Feed } from "mprpc-raft/clerk";
import { createOrder, orderSizes, type Order } from "../calls/group.js";
import { runAll } from "../support/load.js";
import type { Workload } from "./workloads.js";

const order = createOrder(orderSizes["300 B"]);

/** Appends `count` entries to each feed, and ends once all of their followers have received them. */
async function deliver(feeds: Feed<Order>[], followers: number, count: number): Promise<void> {
  const receiving = feeds.map(async (feed) => {
    const after = await feed.lastId();
    return Array.from({ length: followers }, () => receive(feed, after, after + count));
  });
  const received = (await Promise.all(receiving)).flat();
  const append = (n: number) => feeds[n % feeds.length]!.append(order);
  await Promise.all([runAll(feeds.length * count, append, 64), ...received]);
}

async function receive(feed: Feed<Order>, after: number, last: number): Promise<void> {
  for await (const { id } of feed.follow({ after })) if (id === last) return;
}

export const feedWorkloads: readonly Workload[] = [
  {
    name: "Append, follow from the start and trim, by entries",
    size: 5_000,
    async prepare({ server, view, keys }) {
      const feed = new Feed<Order>(view, "feed");
      return () =>
        server.measureCpuMs(async () => {
          const after = await feed.lastId();
          await runAll(keys.length, () => feed.append(order), 64);
          await receive(feed, after, after + keys.length);
          await feed.trim({ keep: 0 });
        });
    },
  },
  {
    name: "20 appends and one follower per feed, by feeds",
    size: 100,
    async prepare({ server, view, keys }) {
      const feeds = keys.map((name) => new Feed<Order>(view, name));
      return () => server.measureCpuMs(() => deliver(feeds, 1, 20));
    },
  },
  {
    name: "200 appends to one feed, by followers",
    size: 100,
    async prepare({ server, view, keys }) {
      const feed = new Feed<Order>(view, "feed");
      return () => server.measureCpuMs(() => deliver([feed], keys.length, 200));
    },
  },
];
