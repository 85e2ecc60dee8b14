import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { hostname } from "node:os";
import { afterAll, afterEach, beforeAll, expect, onTestFinished, test, vi } from "vitest";
import { ClerkError, type Clerk } from "../../clerk/index.js";
import { Queue, UnrecoverableError } from "../../clerk/recipes/index.js";
import { command } from "../../cli/queue.js";
import { eventually } from "../support/eventually.js";
import { InProcessCluster } from "../support/inProcessCluster.js";
import { execute } from "../support/subprocess.js";
import { outputOf, runInTerminal } from "../support/terminal.js";

let cluster: InProcessCluster;
let clerk: Clerk;

beforeAll(async () => {
  cluster = await InProcessCluster.start(1);
  clerk = cluster.clerk();
});
afterEach(() => void vi.restoreAllMocks());
afterAll(() => cluster.close());

function run(...args: string[]) {
  return runInTerminal(command, args, { env: { KV_NODES: cluster.nodesFile } });
}

function parseLines(out: string): unknown[] {
  return out
    .split("\n")
    .filter(Boolean)
    .map((line) => JSON.parse(line) as unknown);
}

function countRows(table: string): number {
  return table.trimEnd().split("\n").length - 1;
}

/** Creates a queue with one job in each state. A job's ID is its state, followed by `suffix`. */
async function createJobs(name: string, suffix = ""): Promise<Queue> {
  const queue = new Queue(clerk, name);
  let release!: () => void;
  const released = new Promise<void>((resolve) => (release = resolve));
  const worker = queue.work(
    ({ id }) =>
      id.startsWith("dead")
        ? Promise.reject(new UnrecoverableError(`no order${suffix}`))
        : released,
    { concurrency: 1, onError() {} },
  );
  onTestFinished(() => (release(), worker.stop()));
  for (const state of ["dead", "active"] as const) {
    await queue.enqueue(suffix, { id: state + suffix });
    await eventually(`the ${state} job`, async () => (await queue.counts())[state] === 1);
  }
  await queue.enqueue(suffix, { id: `waiting${suffix}`, priority: "high" });
  await queue.enqueue(suffix, { id: `delayed${suffix}`, delayMs: 3_600_000 });
  return queue;
}

test("pause and resume change the queue, and list shows a pause after its columns", async () => {
  const queue = new Queue(clerk, "paused");
  await queue.enqueue(1);
  expect(await outputOf(run("pause", "paused", "--for", "2h"))).toMatch(
    /^paused, resumes in (2 hours|1 hour 59 min)\n$/,
  );
  const list = await outputOf(run("list"));
  expect(list).toMatch(/^NAME +WAITING +DELAYED +ACTIVE +DEAD +WORKERS\n/);
  expect(list).toMatch(/^paused +1 +0 +0 +0 +0 +paused, resumes in /m);

  expect(await outputOf(run("pause", "paused", "--json"))).toBe('{"paused":true}\n');
  const shorter = await run("pause", "paused", "--for", "1s");
  expect(shorter).toMatchObject({ code: 0, out: "paused\n" });
  expect(shorter.err).toMatch(/already paused.*never shortens/);
  const counts = { waiting: 1, delayed: 0, active: 0, dead: 0, workers: 0 };
  expect(parseLines((await run("list", "--json")).out)).toContainEqual({
    name: "paused",
    ...counts,
    paused: true,
  });

  expect(await outputOf(run("resume", "paused"))).toBe("resumed\n");
  expect(await queue.counts()).toEqual(counts);
  const again = await run("resume", "paused", "--json");
  expect(again).toMatchObject({ code: 0, out: '{"resumed":false}\n' });
  expect(again.err).toContain("was not paused");
});

test.each([
  ["pause typo", 1],
  ["resume typo", 1],
  ["show typo 1", 1],
  ["cancel typo 1", 1],
  ["promote typo 1", 1],
  ["retry typo 1", 1],
  ["jobs typo", 0],
  ["dead typo", 0],
  ["discard typo --all", 0],
])("%s says that the queue does not exist", async (line, code) => {
  const result = await run(...line.split(" "));
  expect(result.code).toBe(code);
  expect(result.err).toContain('no queue "typo"');
  expect(await new Queue(clerk, "typo").counts()).not.toHaveProperty("paused");
});

test("--force pauses a queue in advance", async () => {
  expect(await outputOf(run("pause", "future", "--force"))).toBe("paused\n");
  expect(await new Queue(clerk, "future").counts()).toMatchObject({ paused: true });
});

test("jobs and show find a job in every state, and the process of an active one", async () => {
  await createJobs("states");
  const worker = { host: hostname(), pid: process.pid };
  const jobs = parseLines(await outputOf(run("jobs", "states", "--json")));
  expect(jobs).toMatchObject([
    { id: "active", state: "active", worker, startedMs: expect.any(Number) },
    { id: "waiting", state: "waiting", priority: "high" },
    { id: "delayed", state: "delayed" },
    { id: "dead", state: "dead", attempts: 1 },
  ]);
  expect(parseLines(await outputOf(run("show", "states", "active", "--json")))).toEqual([jobs[0]]);

  const rows = (await outputOf(run("jobs", "states", "--state", "active"))).trimEnd().split("\n");
  const time = expect.stringMatching(/^\d{4}-.*Z$/);
  expect(rows.slice(1).map((row) => row.split(/ +/))).toEqual([
    ["active", "active", "normal", "0", time, time, worker.host, `${worker.pid}`, '""'],
  ]);
  expect(await outputOf(run("show", "states", "active"))).toContain(
    `host:     ${worker.host}\npid:      ${worker.pid}\n`,
  );
  expect(await outputOf(run("show", "states", "dead"))).toMatch(/^error: .*no order\n {10}/m);
});

test("show labels an earlier error of an active job, and prints the command that cancels it", async () => {
  const queue = new Queue(clerk, "hung");
  await queue.enqueue({}, { id: "it's" });
  const signal = await new Promise<AbortSignal>((resolve) => {
    const worker = queue.work(
      (job) => {
        if (job.attempt === 1) throw new Error("first");
        resolve(job.signal);
        return once(job.signal, "abort");
      },
      { backoffMs: 0, onError() {} },
    );
    onTestFinished(() => worker.stop());
  });
  const out = await outputOf(run("show", "hung", "it's"));
  expect(out).toMatch(/^error: +\(earlier run\) Error: first$/m);
  const script = `npx() { printf '%s\\n' "$@"; }; ${out.trimEnd().split("\n").at(-1)}`;
  const args = execFileSync("sh", ["-c", script]).toString().split("\n").slice(2, -1);
  expect(await outputOf(run(...args))).toBe("canceled: 1\n");
  await eventually("the abort", async () => signal.aborted);
});

test("jobs limits each state, and says so", async () => {
  const queue = new Queue(clerk, "backlog");
  await Promise.all(Array.from({ length: 600 }, (_, at) => queue.enqueue(at)));
  await queue.enqueue("later", { delayMs: 3_600_000 });
  const { out, err } = await run("jobs", "backlog");
  expect(countRows(out)).toBe(21);
  expect(err).toMatch(/^[^\n]*20 of 600 waiting jobs.*--all\n$/);
  expect(countRows(await outputOf(run("jobs", "backlog", "--all")))).toBe(601);
  expect(countRows(await outputOf(run("jobs", "backlog", "--limit", "600")))).toBe(601);
});

test("cancel and promote change a job, or name the state that prevents it", async () => {
  const queue = await createJobs("changes");
  for (const [action, state] of [
    ["cancel", "active"],
    ["cancel", "dead"],
    ["promote", "waiting"],
    ["retry", "delayed"],
    ["discard", "waiting"],
  ] as const) {
    const result = await run(action, "changes", state);
    expect(result).toMatchObject({ code: 1, out: "" });
    expect(result.err).toContain(`it is ${state}, not`);
  }
  expect((await run("cancel", "changes", "other")).err).toContain('has no job "other"');
  expect(await outputOf(run("promote", "changes", "delayed"))).toBe("promoted: 1\n");
  expect(await outputOf(run("cancel", "changes", "waiting", "--json"))).toBe('{"count":1}\n');
  expect(await queue.get("delayed")).toMatchObject({ state: "waiting" });
  expect(await queue.get("waiting")).toBeUndefined();
});

test("every rejection of an active job names a command that deletes it", async () => {
  const [name, id] = ["it's hung", "--all\u001b $(x)"];
  const queue = new Queue(clerk.namespace("my app/"), name);
  let signal: AbortSignal | undefined;
  const worker = queue.work((job) => once((signal = job.signal), "abort"), { onError() {} });
  onTestFinished(() => worker.stop());
  await queue.enqueue(1, { id });
  await eventually("the job's start", async () => signal !== undefined);

  const advice = new Set<string | undefined>();
  for (const action of ["cancel", "promote", "retry", "discard"]) {
    const { code, err } = await run(action, "--namespace", "my app/", "--", name, id);
    expect(code).toBe(1);
    advice.add(/run: npx mprpc-raft queue (.+)\n$/.exec(err)?.[1]);
  }
  expect([...advice]).toEqual([expect.stringContaining("--force")]);
  const { stdout } = await execute("sh", ["-c", `printf '%s\\n' ${[...advice][0]}`]);
  const pasted = runInTerminal(command, stdout.trimEnd().split("\n"));
  expect(await outputOf(pasted)).toBe("canceled: 1\n");
  await eventually("the abort", async () => signal!.aborted);
  expect(await queue.get(id)).toBeUndefined();
});

test("cancel --force deletes a waiting job too, but no dead letter", async () => {
  await createJobs("forced");
  expect(await outputOf(run("cancel", "forced", "waiting", "--force"))).toBe("canceled: 1\n");
  const { code, err } = await run("cancel", "forced", "dead", "--force");
  expect(code).toBe(1);
  expect(err).toMatch(/it is dead, not .*"queue discard"/);
});

test("control characters in IDs, messages and errors are escaped", async () => {
  const suffix = "\u001b[2J\u009b\u202e\r";
  await createJobs("controls", suffix);
  for (const args of [["jobs"], ["show", `dead${suffix}`], ["cancel", `active${suffix}`]])
    for (const format of [[], ["--json"]]) {
      const { out, err } = await run(args[0]!, "controls", ...args.slice(1), ...format);
      expect(out + err).toContain("[2J");
      expect((out + err).replaceAll("\n", "")).not.toMatch(/[\p{Cc}\p{Bidi_Control}]/u);
    }
});

test.each(["pause", "resume", "cancel", "promote"] as const)(
  "%s exits with 3 if it may have been applied",
  async (action) => {
    await new Queue(clerk, "unknown").enqueue(1);
    vi.spyOn(Queue.prototype, action).mockRejectedValue(
      new ClerkError("TIMEOUT", "injected", { mayHaveHappened: true }),
    );
    const id = action === "cancel" || action === "promote" ? ["1"] : [];
    expect(await run(action, "unknown", ...id)).toMatchObject({ code: 3, out: "" });
  },
);

test.each([
  "pause q --for 30",
  "pause q --for 0s",
  "jobs q --state failed",
  "jobs q --limit 0",
  "jobs q --limit 5 --all",
  "cancel q --all",
  "resume q --for 1s",
])("%s is a usage error", async (line) => {
  expect(await run(...line.split(" "))).toMatchObject({ code: 2, out: "" });
});
