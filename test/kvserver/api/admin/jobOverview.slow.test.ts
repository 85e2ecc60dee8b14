import { execFileSync } from "node:child_process";
import { hostname } from "node:os";
import { expect, test } from "vitest";
import type { Namespace } from "../../../../clerk/index.js";
import { cron, listSchedules, Queue } from "../../../../clerk/recipes/index.js";
import {
  createPosition,
  getKeys,
  getDelayedRanges,
  getWorkerKey,
  parsePosition,
  prefixes,
} from "../../../../clerk/recipes/queue/keys.js";
import { command as doctor } from "../../../../cli/doctor.js";
import { command as queueCommand } from "../../../../cli/queue.js";
import { getQueueCommand } from "../../../../kvserver/api/admin/queueCommand.js";
import type { JobOverview } from "../../../../kvserver/api/admin/storeApiTypes.js";
import { MiB } from "../../../../lib/bytes.js";
import { formatCliCommand } from "../../../../lib/shellCommand.js";
import { AccessMethods } from "../../../../proto/index.js";
import { getAdminLink, toAuthorization } from "../../../support/adminLink.js";
import { bytes } from "../../../support/bytes.js";
import {
  eventually,
  patiently,
  waitForDiagnosis,
  waitTimeoutMs,
} from "../../../support/eventually.js";
import { closeAfterTest, startNodes } from "../../../support/fixtures.js";
import { outputOf, runInTerminal } from "../../../support/terminal.js";
import { Meter } from "../../../system/security/cost/meter.js";
import { chromiumPath, openPage, startBrowser } from "../../ui/browser.js";

const quietly = { onError: () => {} };
const hang = () => new Promise(() => {});

/** Every user's password is "secret". */
async function start() {
  const cluster = await startNodes(1, { adminPort: -1, snapshotLogBytes: -1 });
  const url = `http://127.0.0.1:${cluster.node(0).adminPort}/`;
  const link = await getAdminLink(cluster.nodesFile, url);
  const env = { KV_NODES: cluster.nodesFile };
  const read = async (user = ""): Promise<JobOverview> => {
    const headers =
      user === "" ? toAuthorization(link) : { authorization: `Basic ${btoa(`${user}:secret`)}` };
    const response = await fetch(`${url}api/jobs`, { headers });
    if (!response.ok) throw new Error(`${response.status}: ${await response.text()}`);
    return (await response.json()) as JobOverview;
  };
  return { cluster, clerk: cluster.clerk(), link, env, read };
}

async function addDeadLetter(namespace: Namespace, name: string, id: string, text = "no address") {
  const queue = new Queue(namespace, name);
  await queue.enqueue({}, { id });
  const worker = queue.work(() => Promise.reject(new TypeError(text)), {
    maxAttempts: 1,
    ...quietly,
  });
  await eventually("a dead letter", async () => (await queue.counts()).dead === 1);
  await worker.stop();
  return queue;
}

/** Stores an active job without running a worker. Both values may be empty. */
async function addClaim(clerk: Namespace, name: string, id: string, claim: string, worker: string) {
  const store = clerk.namespace(`.mprpc/queues/${name}/`);
  const keys = getKeys(createPosition(id, "normal", Date.now()));
  const lease = await clerk.lease({ ttlMs: 600_000 });
  await store.put(keys.due, "");
  await store.put(getWorkerKey(lease.id), worker, { lease });
  await store.put(keys.claim, claim, { lease });
}

const addMany = (addOne: (at: number) => unknown) =>
  Promise.all(Array.from({ length: 600 }, (_, at) => addOne(at)));

test("agrees with the recipes' own readers", async () => {
  const { clerk, read } = await start();
  const queue = await addDeadLetter(clerk, "mail", "é/1");
  for (const delayMs of [0, 0, 0, 0, 0, 1e9, 1e9]) await queue.enqueue({}, { delayMs });
  await new Promise<void>((resolve) => queue.work(() => (resolve(), hang()), quietly));
  cron(clerk, "yearly", "0 0 1 1 *", () => {}, { timeZone: "Asia/Tokyo" });
  await eventually("a schedule", async () => (await listSchedules(clerk)).length === 1);
  const { queues, schedules } = await read();
  expect(queues).toMatchObject([await queue.counts()]);
  expect(queues[0]).toMatchObject({
    delayed: 2,
    dead: 1,
    workers: 1,
    oldestDueMs: expect.any(Number),
  });
  const error = expect.stringMatching(/TypeError: no address\n.*jobOverview/);
  expect(queues[0]!.deadLetters).toMatchObject([{ id: "é/1", attempts: 1, error }]);
  const { name, expression, timeZone, nextMs } = (await listSchedules(clerk))[0]!;
  expect(schedules).toMatchObject([{ name, expression, timeZone, nextMs, status: null }]);
});

test("counts a job once if a worker whose clock is ahead has claimed it early", async () => {
  const { clerk, read } = await start();
  const queue = new Queue(clerk, "mail");
  for (const delayMs of [0, 1e9]) await queue.enqueue({}, { delayMs });
  const store = clerk.namespace(".mprpc/queues/mail/");
  for await (const { key } of store.list(getDelayedRanges(prefixes.due, Date.now() + 1e6)[1]))
    await store.put(getKeys(parsePosition(key)!).claim, "");
  const counts = { waiting: 1, delayed: 0, active: 1 };
  expect(await queue.counts()).toMatchObject(counts);
  expect((await read()).queues).toMatchObject([counts]);
});

test("lists the newest dead letters, whatever their priority", async () => {
  const { clerk, read } = await start();
  const order = ["low", "high", "normal", "low", "high", "low", "normal", "high"] as const;
  for (const [at, priority] of order.entries())
    await clerk.put(
      `.mprpc/queues/mail/${getKeys(createPosition(`${at}`, priority, at)).dead}`,
      "",
    );
  const deadLetters = [7, 6, 5, 4, 3].map((at) => ({
    id: `${at}`,
    failedMs: at,
    priority: order[at],
  }));
  expect((await read()).queues).toMatchObject([{ dead: 8, deadLetters }]);
});

test("counts the jobs of every priority, and finds the oldest and the next", async () => {
  const { clerk, read } = await start();
  const store = clerk.namespace(".mprpc/queues/mail/");
  for (const [at, priority] of (["low", "high", "normal"] as const).entries())
    for (const delayMs of [0, 1_000, 1e13]) {
      const position = createPosition(`${priority}-${delayMs}`, priority, 5 + at, delayMs);
      await store.put(getKeys(position).due, "");
      await store.put(
        getKeys(position).record,
        JSON.stringify({ position, attempts: 1, losses: 0, error: priority }),
      );
    }
  const jobs = ["high", "high", "normal", "normal", "low"].map((it) => ({
    priority: it,
    error: it,
  }));
  expect((await read()).queues).toMatchObject([
    {
      waiting: 6,
      delayed: 3,
      oldestDueMs: 5,
      failures: { failing: 9, checked: 9, isComplete: true, jobs },
    },
  ]);
});

test("limits the search for failing jobs, and takes no active job for a lost one", async () => {
  const { clerk, read } = await start();
  const add = (name: string, at: number, error: string, ...marks: ("started" | "claim")[]) => {
    const position = createPosition(`${at}`, "normal", at, marks.length > 0 ? 0 : 1e13);
    const keys = getKeys(position);
    const steps = clerk.namespace(`.mprpc/queues/${name}/`).transaction();
    for (const mark of ["due", ...marks] as const) steps.put(keys[mark], "");
    return steps
      .put(keys.record, JSON.stringify({ position, attempts: 1, losses: 0, error }))
      .commit();
  };
  await addMany((at) => add("a", at, "failed"));
  // A full store writes a claim without its mark, so the two lists differ.
  await addMany((at) =>
    add("b", at + 1, "failed", "claim", ...(at < 80 ? [] : ["started" as const])),
  );
  await add("b", 0, "failed", "started");
  for (let at = 0; at < 150; at++) await add("c", at, "x".repeat(60_000));
  const { queues, isTruncated } = await read();
  const [a, b, c] = queues.map(({ failures }) => failures);
  expect(a).toMatchObject({
    lost: 0,
    failing: 512,
    checked: 512,
    isComplete: false,
    jobs: { length: 5 },
  });
  const [lost, ...others] = b!.jobs;
  expect(b).toMatchObject({ lost: 1, failing: b!.checked - 1, isComplete: false });
  expect(lost).toMatchObject({ id: "0", attempts: 2, state: "lost", nextMs: null });
  expect(others.map(({ state }) => state)).toEqual(Array(4).fill("active"));
  expect(c!.failing).toBe(c!.checked);
  expect(c!.checked).toBeGreaterThan(0);
  expect(c!.checked).toBeLessThan(100);
  expect(isTruncated).toBe(false);
});

test("lists the active jobs that have run longest, with their process", async () => {
  const { clerk, read, env } = await start();
  const queue = new Queue(clerk, "mail");
  let runs = 0;
  queue.work(() => (runs++, hang()), { concurrency: 10, ...quietly });
  const order = ["low", "high", "low", "high", "low", "high", "high"] as const;
  for (const [at, priority] of order.entries()) {
    await queue.enqueue({}, { id: `${at}`, priority });
    await eventually("the job's start", async () => runs > at);
  }
  const run = { host: hostname(), pid: process.pid, startedMs: expect.any(Number) };
  const activeJobs = order.slice(0, 5).map((priority, at) => ({ id: `${at}`, priority, ...run }));
  const { queues } = await read();
  expect(queues).toMatchObject([{ active: 7, activeJobs }]);
  const pasted = ["jobs", "--state", "active", "--all", queues[0]!.name];
  const out = await outputOf(runInTerminal(queueCommand, pasted, { env }));
  expect(out.match(/\b(high|low)\b/g)).toHaveLength(7);
});

test("finds the longest run among many, and lists none if it can't read them all", async () => {
  const { clerk, read } = await start();
  const claim = (name: string, id: string, dueMs: number, value = "1") =>
    clerk.put(`.mprpc/queues/${name}/${getKeys(createPosition(id, "low", dueMs)).claim}`, value);
  await claim("a", "first", 2);
  await Promise.all(Array.from({ length: 500 }, (_, at) => claim("a", `${at}`, 1)));
  for (let at = 0; at < 12; at++) await claim("b", `${at}`, 1, "1".repeat(MiB));
  await new Queue(clerk, "c").enqueue({});
  const { queues, isTruncated } = await read();
  expect(queues[0]!.activeJobs[0]).toMatchObject({ id: "first" });
  expect(queues.slice(1)).toMatchObject([{ active: 12, activeJobs: [] }, { waiting: 1 }]);
  expect(isTruncated).toBe(false);
});

test("validates, shortens and escapes what claims, workers and counters hold", async () => {
  const { clerk, read } = await start();
  await addClaim(
    clerk,
    "mail",
    "a\nb",
    "1e999",
    `{"host":"\\u001b${"h".repeat(999)}","pid":1e999}`,
  );
  await addClaim(clerk, "mail", "corrupt", "{", '{"host":{},"pid":"1"}');
  await addClaim(clerk, "mail", "old", "", "");
  await clerk.put(".mprpc/queues/mail/claims/junk", "1");
  await clerk.put(".mprpc/queues/mail/gates/rate-1000/0", "many");
  await clerk.put(".mprpc/queues/mail/gates/rate-x/0", "1");
  await clerk.put(".mprpc/queues/mail/gates/rate-1000/16", "1");
  const unknown = { startedMs: null, host: null, pid: null };
  expect((await read()).queues).toMatchObject([
    {
      activeJobs: [
        { ...unknown, id: "a\\x0ab", host: `\\x1b${"h".repeat(198)}…` },
        { ...unknown, id: "corrupt" },
        { ...unknown, id: "old" },
      ],
      limitWindows: [],
    },
  ]);
});

test("adds up the counters of each rate limit, and shows the latest max", async () => {
  const { clerk, read } = await start();
  const queue = new Queue(clerk, "mail");
  for (const [max, windowMs, jobs] of [
    [40, 3_600_000, 40],
    [50, 3_600_000, 3],
    [20, 600_000, 19],
  ] as const) {
    await Promise.all(Array.from({ length: jobs }, () => queue.enqueue({})));
    const worker = queue.work(() => {}, { limit: { max, windowMs }, concurrency: 4 });
    await eventually("the claims", async () => (await queue.counts()).waiting === 0);
    await worker.stop();
  }
  expect((await read()).queues[0]!.limitWindows).toEqual([
    { windowMs: 600_000, max: 20, runs: 19, freesInMs: expect.closeTo(600_000, -5.5) },
    { windowMs: 3_600_000, max: 50, runs: 43, freesInMs: expect.closeTo(3_600_000, -5.5) },
  ]);
});

test("tells a running tick from one whose process has gone", async () => {
  const { clerk, read } = await start();
  await new Promise<void>((resolve) =>
    cron(clerk.namespace("é/"), "100%", "* * * * * *", () => (resolve(), hang()), quietly),
  );
  const { lastRun } = (await listSchedules(clerk.namespace("é/")))[0]!;
  await clerk.put(".mprpc/cron/gone", (await clerk.get(".mprpc/é/cron/100%"))!);
  const { schedules } = await read();
  expect(schedules).toMatchObject([
    { name: "gone", status: "interrupted" },
    { name: "100%", status: "running" },
  ]);
  expect(schedules[1]!.missedMs ?? schedules[1]!.nextMs).toBe(lastRun!.scheduledMs + 1_000);
});

test("an expression that matches no date hides no other schedule's next tick", async () => {
  const { clerk, read } = await start();
  for (const [at, expression] of ["0 0 L * +1#1", "nonsense", "0 0 1 1 *"].entries())
    await clerk.put(
      `.mprpc/cron/${at}`,
      JSON.stringify({ expression, timeZone: "UTC", nextMs: 1 }),
    );
  const newYearMs = Date.UTC(new Date().getUTCFullYear() + 1, 0);
  const expected = [null, null, newYearMs].map((nextMs) => ({ nextMs, missedMs: 1 }));
  // On a busy machine, a valid expression may exceed the timeout too.
  await expect.poll(async () => (await read()).schedules, patiently).toMatchObject(expected);
});

test("keeps the error of a cron job in view until a later run ends", async () => {
  const { clerk, read, env } = await start();
  let runs = 0;
  const finish = await new Promise<() => void>((started) => {
    const job = () =>
      runs++ === 0 ? Promise.reject(new Error("first")) : new Promise<void>(started);
    cron(clerk, "report", "* * * * * *", job, quietly);
  });
  const error = expect.stringContaining("Error: first");
  expect((await read()).schedules).toMatchObject([{ status: "running", error }]);
  await waitForDiagnosis(async () => {
    const { out } = await runInTerminal(doctor, [], { env });
    expect(out).toContain('The previous run of cron job "report" failed: Error: first');
  });
  finish();
  await eventually("the recovery", async () => (await read()).schedules[0]!.error === null);
});

test("finds the queues of every namespace, and does not mistake locks for them", async () => {
  const { clerk, read } = await start();
  const expected = [];
  for (const namespace of ["", "app:", "a/b/", "cron/", "locks/", "my", "é"])
    for (const name of ["cron", "queues", "mail", "mail-2"]) {
      await new Queue(clerk.namespace(Buffer.from(namespace)), name).enqueue(
        {},
        { id: "queues/x/due/cron/y" },
      );
      expected.push(`${namespace} ${name} 1`);
    }
  await new Queue(clerk.namespace(Uint8Array.of(0xff)), "mail").enqueue({});
  for (const name of ["cron", "queues"]) await clerk.namespace("other/").lock(name);
  const { queues, ...rest } = await read();
  const found = queues.map(({ namespace, name, waiting }) => `${namespace} ${name} ${waiting}`);
  expect(found.sort()).toEqual([...expected, "\\xff mail 1"].sort());
  expect(rest).toMatchObject({ schedules: [], showsAll: true, isTruncated: false });
});

test("the retry command selects exactly its job", async () => {
  const { clerk, read, env } = await start();
  const texts = ["plain", "--all", "it's", "’;calc;’", "$(echo x)", "a -f", "%PATH%", "~", "a\n"];
  for (const text of texts)
    for (const [prefix, name, id] of [
      ["", text, "1"],
      [text, "q", text],
      [`${text}/`, text, text],
    ] as const) {
      await addDeadLetter(clerk.namespace(Buffer.from(prefix)), name, id);
      const queue = (await read()).queues.find(({ dead }) => dead > 0)!;
      const command = getQueueCommand("retry", queue, { id: queue.deadLetters[0]!.id });
      const script = `npx() { printf '%s\\n' "$@"; }; ${formatCliCommand(command)}`;
      const args = execFileSync("sh", ["-c", script]).toString().split("\n").slice(2, -1);
      expect(await outputOf(runInTerminal(queueCommand, args, { env }))).toBe("retried: 1\n");
    }
  await addDeadLetter(clerk, "mail", "a\nb", "\x1b[2J");
  expect((await read()).queues.flatMap((it) => it.deadLetters)).toMatchObject([
    { id: "a\\x0ab", error: expect.stringContaining("\\x1b[2J") },
  ]);
});

test("corrupt records hide nothing else", async () => {
  const { clerk, read } = await start();
  const object = { toString: 1 };
  const fields = { expression: object, nextMs: "1", attempts: object, error: object };
  const values = [
    "",
    "{",
    "null",
    "7",
    "[".repeat(MiB),
    JSON.stringify({ ...fields, lastRun: fields }),
  ];
  for (const [at, value] of values.entries()) {
    const { dead, record } = getKeys(createPosition("id", "normal", 1));
    for (const key of [dead, record, "due/now-1"])
      await clerk.put(`.mprpc/queues/${at}/${key}`, value);
    await clerk.put(`.mprpc/cron/${at}`, value);
  }
  const { queues, schedules } = await read();
  expect(queues).toMatchObject(
    values.map(() => ({ deadLetters: [{ attempts: null, error: null }] })),
  );
  expect(schedules).toMatchObject(
    values.map(() => ({ expression: null, nextMs: null, error: null })),
  );
});

test("a backlog is counted in full, but the number of queues and schedules is limited", async () => {
  const { clerk, read, env } = await start();
  const record = JSON.stringify({ expression: "0 0 L * +1#1", timeZone: "UTC" });
  const writes = Array.from({ length: 500 }, (_, at) => [
    new Queue(clerk, "backlog").enqueue({}),
    new Queue(clerk, `q${at}`).enqueue({}),
    clerk.put(`.mprpc/cron/${at}`, record),
  ]);
  await Promise.all(writes.flat());
  const meter = new Meter(Infinity);
  const { queues, schedules, isTruncated } = await read();
  // These are the cost fuzzer's budgets.
  const { tickWork, work } = meter.take();
  expect(tickWork).toBeLessThan(7_000);
  expect(work).toBeLessThan(400_000);
  expect([queues.length, schedules.length, isTruncated]).toEqual([200, 200, true]);
  expect(queues[0]).toMatchObject({ name: "backlog", waiting: 500 });
  const { out } = await runInTerminal(doctor, ["--timeout", `${waitTimeoutMs}`], { env });
  expect(out.match(/^note: /gm)).toHaveLength(21);
});

test("stops reading once large values have used up its budget", async () => {
  const { clerk, read } = await start();
  for (let at = 0; at < 12; at++) await clerk.put(`.mprpc/cron/${at}`, "x".repeat(MiB));
  const { schedules, isTruncated } = await read();
  expect(schedules.length).toBeLessThan(12);
  expect(isTruncated).toBe(true);
});

test("users see only the namespaces that they may read", async () => {
  const { cluster, clerk, read, env } = await start();
  for (const prefix of ["", "a/", "b/", "c/"]) {
    await new Queue(clerk.namespace(prefix), "mail").enqueue({});
    await clerk.put(`.mprpc/${prefix}cron/report`, "{}");
  }
  const users = { ada: ["a/", "c/"], partial: ["b/queues/mail/due/"], nobody: [], root: [] };
  for (const [name, readable] of Object.entries(users))
    await cluster.call(AccessMethods.Change, {
      set_role: { name, grants: readable.map((prefix) => ({ prefix: bytes(prefix), read: true })) },
      before_admin: true,
      set_user: { name, roles: [name], admin: name === "root" },
      add_secret: { user: name, id: Uint8Array.of(1), password: "secret" },
    });
  const own = [{ namespace: "a/" }, { namespace: "c/" }];
  expect(await read("ada")).toMatchObject({ queues: own, schedules: own, showsAll: false });
  for (const user of ["partial", "nobody"])
    expect(await read(user)).toMatchObject({ queues: [], schedules: [], showsAll: false });
  expect((await read("root")).queues).toHaveLength(4);
  await expect(read()).rejects.toThrow("401");
  const asAda = { env: { ...env, KV_USER: "ada", KV_PASSWORD: "secret" } };
  const { out, err } = await runInTerminal(doctor, ["--json"], asAda);
  expect([JSON.parse(out).jobNotes, err]).toEqual([[], ""]);
});

test("doctor mentions jobs that need attention, and keeps its verdict", async () => {
  const { clerk, env } = await start();
  await addDeadLetter(clerk.namespace("shop/"), "mail", "1");
  await new Queue(clerk, "idle").enqueue({});
  await new Queue(clerk, "later").enqueue({}, { delayMs: 1e9 });
  const hooks = new Queue(clerk, "webhooks");
  hooks.work(() => Promise.reject(new Error("status 500")), { backoffMs: 1e9, ...quietly });
  await hooks.enqueue({}, { id: "7" });
  cron(clerk, "broken", "* * * * * *", () => Promise.reject(new Error("no\x1bdisk")), quietly);
  cron(clerk, "hung", "* * * * * *", hang, { timeoutMs: 10, ...quietly });
  cron(clerk, "well", "* * * * * *", () => {});
  await waitForDiagnosis(async () => {
    const out = await outputOf(runInTerminal(doctor, [], { env }));
    expect(out).toContain("Healthy");
    expect(out.match(/(?<=^note: ).*/gm)).toEqual([
      'Queue "idle" has 1 waiting job and no worker',
      'Job "7" of queue "webhooks" waits for a retry: Error: status 500',
      'Queue "mail" in namespace "shop/" has 1 dead letter. See: npx mprpc-raft queue dead --namespace shop/ mail',
      'The last run of cron job "broken" failed: Error: no\\x1bdisk',
      expect.stringMatching(/"hung" failed: .*time/i),
    ]);
    const withFlag = await outputOf(runInTerminal(doctor, ["-f", env.KV_NODES]));
    const pasted = /See: npx mprpc-raft queue (.*)/.exec(withFlag)![1]!.split(" ");
    expect(await runInTerminal(queueCommand, pasted)).toMatchObject({ code: 0 });
  });
});

test("doctor mentions a pause, and does not blame workers for it or for a rate limit", async () => {
  const { clerk, env } = await start();
  const stopped = new Queue(clerk.namespace("shop/"), "mail");
  await stopped.pause();
  await stopped.enqueue({});
  await new Queue(clerk, "hooks").pause({ durationMs: 630_000 });
  const limited = new Queue(clerk, "limited");
  for (let at = 0; at < 3; at++) await limited.enqueue({});
  limited.work(() => {}, { limit: { max: 1, windowMs: 600_000 } });
  await eventually("the first run", async () => (await limited.counts()).waiting === 2);
  await waitForDiagnosis(async () => {
    const out = await outputOf(runInTerminal(doctor, [], { env }));
    expect(out.match(/(?<=^note: ).*/gm)).toEqual([
      expect.stringMatching(
        /^Queue "hooks" is paused for another \d+ min( \d+ s)?\. To resume it: npx mprpc-raft queue resume hooks$/,
      ),
      'Queue "mail" in namespace "shop/" is paused, with 1 waiting job. To resume it: npx mprpc-raft queue resume --namespace shop/ mail',
    ]);
  });
  await waitForDiagnosis(async () => {
    const out = await outputOf(runInTerminal(doctor, ["-f", env.KV_NODES]));
    for (const pasted of out.match(/(?<=npx mprpc-raft queue ).*/g) ?? [])
      await outputOf(runInTerminal(queueCommand, pasted.split(" ")));
    expect(out.match(/(?<=^note: ).*/gm)).toEqual([
      'Queue "mail" in namespace "shop/" has 1 waiting job and no worker',
    ]);
  });
});

test.skipIf(chromiumPath === null)(
  "the Jobs tab shows pauses, rate limits, active jobs and priorities",
  async () => {
    const { clerk, link } = await start();
    await new Queue(clerk, "exports").enqueue({});
    await new Queue(clerk, "exports").pause();
    await new Queue(clerk.namespace("shop/"), "hooks").pause({ durationMs: 630_000 });
    const mail = new Queue(clerk, "mail");
    await mail.enqueue({}, { id: "bounced", priority: "low" });
    const failing = mail.work(() => Promise.reject(new Error("no address")), {
      maxAttempts: 1,
      ...quietly,
    });
    await eventually("a dead letter", async () => (await mail.counts()).dead === 1);
    await failing.stop();
    await mail.enqueue({}, { id: "urgent", priority: "high" });
    const limit = { max: 1, windowMs: 600_000 };
    await new Promise<void>((resolve) =>
      mail.work(() => (resolve(), hang()), { limit, ...quietly }),
    );
    await addClaim(clerk, "mail", "old", "", "");
    const html = `<img src=${"x".repeat(100)}>`;
    await addClaim(clerk, "mail", html, "1e300", JSON.stringify({ host: html, pid: 1 }));

    const viewport = { width: 320, height: 700 };
    const browser = closeAfterTest(await startBrowser());
    const { page, warnings } = await openPage(browser, link, { viewport });
    await page.getByRole("link", { name: "Jobs" }).click();
    const getRow = (title: string, hasText: string) =>
      page.getByRole("region", { name: title }).locator("tr", { hasText });
    await getRow("Queues", "exports").waitFor();
    expect(await getRow("Queues", "exports").locator(".badge").allInnerTexts()).toEqual(["paused"]);
    expect(await getRow("Queues", "mail").innerText()).toContain("1 of 1 run per 10 min");
    const pauses = page.getByRole("region", { name: "Paused queues" });
    expect(await pauses.innerText()).toMatch(/hooks in shop\/ is paused for another \d+ min/);
    expect(await pauses.locator(".command").allInnerTexts()).toEqual([
      expect.stringMatching(/^npx mprpc-raft queue resume -f \S+ exports$/),
      expect.stringMatching(/^npx mprpc-raft queue resume -f \S+ --namespace shop\/ hooks$/),
    ]);
    const getActive = (hasText: string) =>
      page.getByRole("region", { name: "Active jobs" }).locator("summary", { hasText }).innerText();
    expect(await getActive("urgent")).toMatch(/^urgent\s+high priority\s*: started \d.* ago/);
    expect(await getActive("urgent")).toContain(`host ${hostname()}, process ${process.pid}`);
    expect(await getActive("old")).toMatch(/^old\s+host unknown, process unknown$/);
    expect(await page.locator("summary", { hasText: "bounced" }).innerText()).toContain(
      "low priority",
    );
    expect(await page.locator("img").count()).toBe(0);
    expect(await page.evaluate("document.documentElement.scrollWidth")).toBe(viewport.width);
    expect(warnings).toEqual([]);
  },
);

test.skipIf(chromiumPath === null)(
  "the Jobs tab shows stored HTML as text, and fits on a phone",
  async () => {
    const { clerk, link } = await start();
    const viewport = { width: 390, height: 844 };
    const { page, warnings } = await openPage(closeAfterTest(await startBrowser()), link, {
      viewport,
    });
    await page.getByRole("link", { name: "Jobs" }).click();
    await page.getByText("No queue has jobs or workers.").waitFor();
    const html = `<img  src=${"x".repeat(100)}>`;
    await addDeadLetter(clerk.namespace(html), html, html, html);
    const record = { expression: html, nextMs: 1, lastRun: { status: html, error: html } };
    await clerk.put(`.mprpc/cron/${html}`, JSON.stringify(record));
    await page.reload();
    await page.getByRole("cell", { name: /missed\s*a run .*years/ }).waitFor();
    const letters = page.getByRole("region", { name: "Dead letters" });
    await letters.locator("summary").click();
    expect(await letters.locator("pre").innerText()).toContain(`TypeError: ${html}\n    at `);
    expect(await letters.locator(".command").innerText()).toContain(` '${html}' '${html}'`);
    expect(await page.locator("img").count()).toBe(0);
    expect(await page.evaluate("document.documentElement.scrollWidth")).toBe(viewport.width);
    expect(warnings).toEqual([]);
  },
);
