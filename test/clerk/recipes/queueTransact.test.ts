import { once } from "node:events";
import { describe, expect, test } from "vitest";
import type { Clerk, Transaction, TransactionAttempt } from "../../../clerk/index.js";
import { Queue, UnrecoverableError, type Job } from "../../../clerk/recipes/index.js";
import { eventually } from "../../support/eventually.js";
import { collectErrors, startCluster } from "./support.js";

async function open() {
  const clerk = (await startCluster()).clerk();
  const queue = new Queue<string>(clerk, "q");
  const waitFor = (state?: string) =>
    eventually(`the state ${state}`, async () => (await queue.get("a"))?.state === state);
  /** Claims the job, and keeps it. */
  const claim = async () => {
    queue.work(({ signal }) => once(signal, "abort"), { onError() {} });
    await waitFor("active");
  };
  return { clerk, queue, waitFor, claim };
}

type Steps = Transaction | TransactionAttempt;
const forms = {
  async transaction(clerk: Clerk, build: (steps: Steps) => Promise<unknown>) {
    for (let ok = false; !ok;) {
      const steps = clerk.transaction().put("order", "moved");
      await build(steps);
      ({ ok } = await steps.commit());
    }
  },
  async transact(clerk: Clerk, build: (steps: Steps) => Promise<unknown>) {
    await clerk.transact((tx) => build(tx.put("order", "moved")));
  },
};

describe.each(Object.entries(forms))("in %s", (_name, run) => {
  const later = { id: "a", delayMs: 3_600_000 };

  test.each(["active", "dead"])("a job that is %s can't be replaced", async (state) => {
    const { clerk, queue, waitFor, claim } = await open();
    await queue.enqueue("old", { id: "a" });
    if (state === "active") await claim();
    else queue.work(() => Promise.reject(new UnrecoverableError()), { onError() {} });
    await waitFor(state);
    await run(clerk, async (steps) => {
      expect(await queue.cancelIn(steps, "a")).toBe(false);
      const replace = () => queue.enqueueIn(steps, "new", later);
      expect(replace).toThrow(expect.objectContaining({ code: "JOB_EXISTS" }));
    });
    expect([await clerk.get("order"), (await queue.get("a"))!.message]).toEqual(["moved", "old"]);
  });

  test("the job of a faster rival is replaced by the next try", async () => {
    const { clerk, queue } = await open();
    const canceled: boolean[] = [];
    await run(clerk, async (steps) => {
      canceled.push(await queue.cancelIn(steps, "a"));
      await queue.enqueue("rival", later);
      queue.enqueueIn(steps, "new", later);
    });
    expect([...canceled, (await queue.get("a"))!.message]).toEqual([false, true, "new"]);
  });

  test("a worker's claim makes cancelIn try again", async () => {
    const { clerk, queue, claim } = await open();
    await queue.enqueue("old", { id: "a" });
    const canceled: boolean[] = [];
    await run(clerk, async (steps) => {
      if (canceled.push(await queue.cancelIn(steps, "a")) === 1) await claim();
    });
    expect([...canceled, await clerk.get("order")]).toEqual([true, false, "moved"]);
  });

  test("a lookup that is not awaited blocks its enqueueIn, and the commit", async () => {
    const { clerk, queue } = await open();
    await queue.enqueue("old", later);
    let lookup!: Promise<boolean>;
    const call = run(clerk, async (steps) => {
      lookup = queue.cancelIn(steps, "a");
      expect(() => queue.enqueueIn(steps, "new", later)).toThrow("await cancelIn");
    });
    await expect(call).rejects.toThrow("cancelIn is still in progress");
    await lookup;
    expect([await clerk.get("order"), (await queue.get("a"))!.message]).toEqual([undefined, "old"]);
  });
});

test("only transact can replace a job twice", async () => {
  const { clerk, queue } = await open();
  const replaceTwice = async (steps: Steps) => {
    for (const message of ["first", "second"]) {
      await queue.cancelIn(steps, "a");
      queue.enqueueIn(steps, message, { id: "a" });
    }
  };
  await expect(forms.transaction(clerk, replaceTwice)).rejects.toThrow("use transact");
  for (let round = 0; round < 2; round++) {
    await forms.transact(clerk, replaceTwice);
    expect(await queue.get("a")).toMatchObject({ message: "second" });
    expect(await queue.counts()).toMatchObject({ waiting: 1 });
  }
});

test("job.commit(tx) finishes the job in the attempt that commits, and only once", async () => {
  const { clerk, queue } = await open();
  await queue.enqueue("", { id: "a" });
  const results: unknown[] = [];
  let runs = 0;
  queue.work(async (job) => {
    const count = async (tx: TransactionAttempt) => {
      tx.put("n", `${Number((await tx.get("n")) ?? 0) + 1}`);
      job.commit(tx);
      if (++runs === 1) await clerk.put("n", "10");
    };
    results.push(await clerk.transact(count), await queue.get("a"));
    results.push(await clerk.transact(count).catch(({ code }) => code));
  });
  await eventually("the handler", async () => results.length === 3);
  expect([...results, await clerk.get("n")]).toEqual([undefined, undefined, "CHECK_FAILED", "11"]);
});

test("after job.commit(tx), a run has failed unless transact succeeds", async () => {
  const { clerk, queue } = await open();
  const { errors, onError } = collectErrors();
  for (const id of ["changes its mind", "hides a failure", "hides a later failure"])
    await queue.enqueue("", { id });
  const handle = (job: Job<string>) =>
    clerk
      .transact(async (tx) => {
        const isRerun = await tx.has(job.id);
        if (isRerun && job.id === "hides a later failure") throw new Error("no");
        if (isRerun) return;
        job.commit(tx);
        if (job.id === "hides a failure") throw new Error("no");
        await clerk.put(job.id, "");
      })
      .catch(() => {});
  queue.work(handle, { onError, backoffMs: 3_600_000 });
  await eventually("both jobs", async () => {
    const { waiting, active } = await queue.counts();
    return waiting + active === 0;
  });
  expect(await queue.counts()).toMatchObject({ delayed: 2 });
  expect(errors).toEqual([
    expect.stringMatching(/hides a failure.*not committed/),
    expect.stringMatching(/hides a later failure.*not committed/),
  ]);
});

test("other ways to combine a job with transact show the right one", async () => {
  const { clerk, queue } = await open();
  await queue.enqueue("");
  const job = await new Promise<Job<string>>((resolve) => queue.work(resolve));
  const guesses = [
    () => clerk.transact((tx) => tx.holding(job as never)),
    () => clerk.transact((tx) => tx.commit()),
    async () => job.commit((() => {}) as never),
    async () => job.commit(clerk.transact(() => {}) as never),
  ];
  for (const guess of guesses) await expect(guess()).rejects.toThrow("job.commit(tx)");
});

test("one transact can cancel a thousand jobs", async () => {
  const { clerk, queue } = await open();
  const ids = await Promise.all(Array.from({ length: 1_000 }, () => queue.enqueue("")));
  await clerk.transact((tx) => Promise.all(ids.map((id) => queue.cancelIn(tx, id))));
  expect(await queue.counts()).toMatchObject({ waiting: 0 });
});
