import { afterAll, beforeAll, expect, test } from "vitest";
import { type Clerk, type WatchEvent } from "../../../clerk/index.js";
import { RaftServerRpcUtil } from "../../../clerk/raftServerRpcUtil.js";
import { Outcome, type WatchReply } from "../../../proto/keyValue.js";
import { bytes } from "../../support/bytes.js";
import { InProcessCluster } from "../../support/inProcessCluster.js";

let cluster: InProcessCluster;
let clerk: Clerk;

beforeAll(async () => {
  cluster = await InProcessCluster.start(3);
  clerk = cluster.clerk();
});
afterAll(() => cluster.close());

async function valuesUntil(
  events: AsyncIterable<WatchEvent<string>>,
  last: string,
): Promise<string[]> {
  const values: string[] = [];
  for await (const event of events) {
    values.push(event.type === "put" ? event.value : event.type);
    if (values.at(-1) === last) break;
  }
  return values;
}

test("a read returns the history id from which a watch can resume", async () => {
  const ranges = [{ key: bytes("count") }];
  const { revision, history } = await cluster.read({ reads: ranges });
  const node = new RaftServerRpcUtil("", cluster.channel(0));
  const outcomeIn = async (other: Uint8Array): Promise<unknown> => {
    const stream = node.watch({ ranges, from: revision + 1, history: other });
    const { value } = await stream.next();
    stream.cancel();
    return value!.outcome;
  };
  expect(await outcomeIn(history!)).toBe(Outcome.ok);
  expect(await outcomeIn(bytes("another"))).toBe(Outcome.compacted);
});

test("events carry the result of the watch's read, unless it is too large", async () => {
  const { revision } = await clerk.put("sized/a", "small");
  const stream = new RaftServerRpcUtil("", cluster.channel(0)).watch({
    ranges: [{ key: bytes("trigger") }],
    from: revision + 1,
    read: { key: bytes("sized/a") },
  });
  const trigger = async (): Promise<WatchReply> => {
    await clerk.put("trigger", "");
    for (;;) {
      const { value } = await stream.next();
      if (value!.events.length > 0) return value!;
    }
  };
  expect((await trigger()).result?.entries).toMatchObject([{ modRevision: revision }]);
  await clerk.put("sized/a", "x".repeat(600_000));
  expect((await trigger()).result).toBeNull();
  stream.cancel();
});

test("watches have no gaps or duplicates when a node stops", async () => {
  const first = await clerk.put("count", "0");
  const watchers = Array.from({ length: 12 }, () =>
    valuesUntil(clerk.watch("count", { fromRevision: first.revision }), "200"),
  );
  for (let i = 1; i <= 200; i++) {
    await clerk.put("count", `${i}`);
    if (i === 100) await cluster.stop(await cluster.leader());
  }
  const all = Array.from({ length: 201 }, (_, i) => `${i}`);
  for (const values of await Promise.all(watchers)) expect(values).toEqual(all);
});
