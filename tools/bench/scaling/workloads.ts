import { execFile } from "node:child_process";
import { writeFile } from "node:fs/promises";
import path from "node:path";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import type { Namespace, TransactionAttempt } from "mprpc-raft/clerk";
import { liveMap, Queue, UnrecoverableError } from "mprpc-raft/recipes";
import { z } from "zod";
import { listKeys, putAll, runCommand, type Server } from "./server.js";

/** What one case of a workload runs on. */
export interface Context {
  readonly server: Server;
  /** An empty namespace, and its prefix. */
  readonly view: Namespace;
  readonly prefix: string;
  readonly keys: readonly string[];
  readonly isSecond: boolean;
}

export interface Workload {
  readonly name: string;
  /** The number of keys in the first case. The second has ten times as many, unless `cases` is set. */
  readonly size: number;
  /** The names of two cases of the same size. */
  readonly cases?: readonly [string, string];
  /** Default: `CPU ms`. */
  readonly unit?: string;
  /** Replaces the plan's number of rounds, for a figure that takes long to measure and varies little. */
  readonly rounds?: number;
  /** Returns a function that measures one round. */
  prepare(context: Context): Promise<() => Promise<number>>;
}

/** Fills the queue `q` with dead letters. */
async function addDeadLetters({ view, keys }: Context): Promise<void> {
  const queue = new Queue(view, "q");
  for (let at = 0; at < keys.length; at += 1_000)
    await Promise.all(keys.slice(at, at + 1_000).map((key) => queue.enqueue(key)));
  await failAll(queue, keys.length);
}

async function failAll(queue: Queue, count: number): Promise<void> {
  const error = new UnrecoverableError("failed");
  await new Promise<void>((resolve) => {
    let failures = 0;
    const fail = (): never => {
      if (++failures === count) resolve(task.stop());
      throw error;
    };
    const task = queue.work(fail, { concurrency: 256, onError: () => {} });
  });
}

export const workloads: readonly Workload[] = [
  {
    name: "`getMany` of 100,000 keys, after other writes",
    size: 100_000,
    cases: ["overwrites", "deletions"],
    async prepare({ server, view, keys, isSecond }) {
      await putAll(view, keys);
      const [other, otherKeys] = [view.namespace("other/"), keys.slice(0, keys.length / 4)];
      return async () => {
        await putAll(other, otherKeys);
        const { revision } = await view.put("mark", "");
        await (isSecond ? other.deleteRange({ prefix: "0" }) : putAll(other, otherKeys));
        return server.measureCpuMs(() => view.getMany(keys, { revision }));
      };
    },
  },
  {
    name: "5 calls of `liveMap.waitFor` on 50,000 keys, after a write",
    size: 50_000,
    cases: ["to the map", "elsewhere"],
    unit: "values decoded",
    rounds: 1,
    async prepare({ server, view, keys, isSecond }) {
      await putAll(view, keys);
      let decoded = 0;
      const counted = view.withCodec({ encode: String, decode: () => ++decoded });
      const target = isSecond ? server.clerk : view;
      return async () => {
        const map = await liveMap(counted);
        decoded = 0;
        for (let call = 0; call < 5; call++)
          await map.waitFor((await target.put("changed", "")).revision);
        await map.stop();
        return decoded;
      };
    },
  },
  {
    name: "1,500 acquisitions of a semaphore, by permits",
    size: 1_500,
    cases: ["5", "500"],
    async prepare({ server, view, keys, isSecond }) {
      const acquire = () => view.withLock("s", () => {}, { permits: isSecond ? 500 : 5 });
      return () => server.measureCpuMs(() => Promise.all(keys.map(acquire)));
    },
  },
  {
    name: "`transact`, by keys read and written",
    size: 400,
    async prepare({ server, view, keys }) {
      const transact = () =>
        view.transact(async (tx) => {
          await Promise.all(keys.map((key) => tx.get(key)));
          for (const key of keys) tx.put(key, "v");
        });
      return () => server.measureCpuMs(transact);
    },
  },
  {
    name: "`transact`, by keys listed and written",
    size: 400,
    async prepare({ server, view, keys }) {
      await putAll(view, keys);
      const transact = () =>
        view.transact(async (tx) => {
          for await (const { key } of tx.list()) tx.put(key, "v");
          return tx.count();
        });
      return () => server.measureCpuMs(transact);
    },
  },
  repeatInTransact("steps of a running total", 400, async (tx) =>
    tx.put("sum", `${Number((await tx.get("sum")) ?? 0) + 1}`),
  ),
  repeatInTransact("additions that are read", 400, (tx) => tx.add("sum", 1).get("sum")),
  repeatInTransact("ranges deleted", 400, (tx, key) =>
    tx.deleteRange({ prefix: `${key}/` }).put(key, "v"),
  ),
  repeatInTransact("steps that list one key and delete it", 200, async (tx) => {
    for (const { key } of await tx.list(undefined, { limit: 1 }).toArray()) tx.delete(key);
  }),
  {
    name: "`enqueueIn` with IDs, by jobs in one transaction",
    size: 150,
    async prepare({ server, view, keys }) {
      let queues = 0;
      const enqueue = () => {
        const [queue, steps] = [new Queue(view, `q${queues++}`), view.transaction()];
        for (const id of keys) queue.enqueueIn(steps, "v", { id });
        return steps.commit();
      };
      return () => server.measureCpuMs(enqueue);
    },
  },
  {
    name: "`transact` on one key, by concurrent callers",
    size: 50,
    async prepare({ server, view, keys }) {
      const counters = view.json<number>("");
      const add = () =>
        counters.transact(async (tx) => tx.put("n", ((await tx.get("n")) ?? 0) + 1));
      return () => server.measureCpuMs(() => Promise.all(keys.map(add)));
    },
  },
  {
    name: "`update` with unknown fields, by array items",
    size: 2_000,
    async prepare({ server, view, keys }) {
      const items = keys.map((key) => ({ email: `user${key}@example.com`, plan: "pro" }));
      const users = view.json("", z.array(z.object({ email: z.string() })));
      return async () => {
        await view.json("").put("users", items);
        return server.measureCpuMs(() => users.update("users", (old) => old));
      };
    },
  },
  {
    name: "Keyv's batch methods, by keys",
    size: 10_000,
    unit: "MiB",
    rounds: 1,
    async prepare({ server, keys }) {
      const script = fileURLToPath(new URL("keyvProcess.js", import.meta.url));
      const args = [script, server.address, String(keys.length)];
      return async () => Number((await promisify(execFile)(process.execPath, args)).stdout);
    },
  },
  {
    name: "`kv export` and `kv import`, by keys",
    size: 10_000,
    async prepare({ server, view, prefix, keys }) {
      await putAll(view, keys);
      const file = path.join(server.dir, "export.jsonl");
      let copies = 0;
      return () =>
        server.measureCpuMs(async () => {
          await writeFile(file, await server.run("kv", "export", "--namespace", prefix));
          await server.run("kv", "import", file, "--namespace", `copy${copies++}/${prefix}`);
        });
    },
  },
  {
    name: "Output of `kv list` for 10,000 keys",
    size: 10_000,
    cases: ["short keys", "one of 60 kB"],
    unit: "kB",
    rounds: 1,
    async prepare({ server, view, prefix, keys, isSecond }) {
      await putAll(view, keys.with(0, "0".repeat(isSecond ? 60_000 : 8)));
      return async () => (await server.run("kv", "list", prefix)).length / 1000;
    },
  },
  {
    name: "`queue dead`, by dead letters",
    size: 13_000,
    async prepare(context) {
      const { server, prefix } = context;
      await addDeadLetters(context);
      return () =>
        server.measureCpuMs(() => server.run("queue", "dead", "q", "--namespace", prefix));
    },
  },
  {
    name: "`queue retry --all`, by dead letters",
    size: 1_000,
    async prepare(context) {
      const { server, view, prefix, keys } = context;
      await addDeadLetters(context);
      return async () => {
        const args = ["queue", "retry", "q", "--all", "--namespace", prefix];
        const cpuMs = await server.measureCpuMs(() => server.run(...args));
        await failAll(new Queue(view, "q"), keys.length);
        return cpuMs;
      };
    },
  },
  {
    name: "`gen`, by messages of 20 fields",
    size: 300,
    async prepare({ server, keys }) {
      const fields = listKeys(20).map((name, n) => `// A field.\nstring f${name} = ${n + 1};\n`);
      const messages = keys.map((name) => `message M${name} {\n${fields.join("")}}\n`);
      const file = path.join(server.dir, `schema${keys.length}.proto`);
      await writeFile(file, `syntax = "proto3";\npackage bench;\n${messages.join("")}`);
      const args = ["gen", "--out", `${file}.out`, "--proto-path", server.dir, file];
      return () => server.measureCpuMs(() => runCommand(...args));
    },
  },
];

/** One `transact` that takes a step for each stored key. */
function repeatInTransact(
  steps: string,
  size: number,
  step: (tx: TransactionAttempt, key: string) => unknown,
): Workload {
  return {
    name: `\`transact\`, by ${steps}`,
    size,
    async prepare({ server, view, keys }) {
      const transact = () =>
        view.transact(async (tx) => {
          for (const key of keys) await step(tx, key);
        });
      return async () => {
        await putAll(view, keys);
        return server.measureCpuMs(transact);
      };
    },
  };
}
