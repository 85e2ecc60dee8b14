/** Runs the programs in README.md and in the guides; only ports and paths differ. */

import { mkdir, readFile, symlink, writeFile } from "node:fs/promises";
import path from "node:path";
import { beforeAll, expect, it } from "vitest";
import { eventually, waitTimeoutMs } from "../../support/eventually.js";
import { freePorts } from "../../support/freePorts.js";
import { execute, Subprocess } from "../../support/subprocess.js";
import { shareTempDir } from "../../support/tempDir.js";
import { mprpc, packageDir, startServer } from "./installed.js";
import { Page } from "./page.js";

const parent = shareTempDir();
const dir = path.join(parent, "project");
const readPage = (file: string): string => new Page(file).text;
/** The two parts of docs/guides/rpc.md, each of which is a program. guides.package.ts runs the first. */
const [rpcTutorial = "", rpcGuide = ""] = readPage("docs/guides/rpc.md").split(
  "\n## Implementing a service\n",
);

beforeAll(async () => {
  await mkdir(path.join(dir, "node_modules"), { recursive: true });
  await writeFile(path.join(dir, "package.json"), '{ "type": "module" }');
  await symlink(packageDir, path.join(dir, "node_modules/mprpc-raft"));
  // Provides the other packages that the programs import.
  await symlink(path.resolve("node_modules"), path.join(parent, "node_modules"));
});

/** Concatenates all `language` code blocks of a page. */
function blocks(page: string, language: string): string {
  const found = page.matchAll(new RegExp(`^\`\`\`${language}\n(.*?)^\`\`\`$`, "gms"));
  return [...found].map(([, block]) => block).join("");
}

async function generate(name: string, proto: string): Promise<void> {
  await writeFile(path.join(dir, name), proto);
  await execute(process.execPath, [mprpc, "gen", "--out", "gen", name], { cwd: dir });
}

/** Compiles files with the options given in the RPC tutorial. */
async function compile(...files: string[]): Promise<void> {
  const [, options] = /^npx tsc (.*?) \S+\.ts/m.exec(rpcTutorial)!;
  const compiler = path.resolve("node_modules/typescript/bin/tsc");
  await execute(process.execPath, [compiler, ...options!.split(" "), ...files], { cwd: dir });
}

async function runTyped(code: string): Promise<string> {
  await writeFile(path.join(dir, "typed.ts"), code);
  await compile("typed.ts");
  return run(await readFile(path.join(dir, "typed.js"), "utf8"));
}

async function run(code: string): Promise<string> {
  const file = path.join(dir, "snippet.mjs");
  await writeFile(file, code);
  return (await execute(process.execPath, [file], { cwd: dir, timeout: waitTimeoutMs })).stdout;
}

/** Returns the statements in the last column of a page's tables. */
function findTableCode(page: string): string {
  return page.match(/(?<=\| `)[^`]*\bclerk[.,][^`]*(?=` +\|$)/gm)!.join(";\n");
}

it("the table of calls in README.md compiles", async () => {
  const code = `import { cron, Feed, Queue } from "mprpc-raft";
    import { Clerk } from "mprpc-raft/clerk";
    declare const migrate: () => void, sendReport: () => void, send: (message: unknown) => void;
    const clerk = new Clerk("nodes.conf");
    ${findTableCode(readPage("README.md"))}`;
  await writeFile(path.join(dir, "table.ts"), code);
  await expect(compile("table.ts")).resolves.toBeUndefined();
});

it("the code and the table of commands in docs/guides/coming-from-redis.md run", async () => {
  const page = readPage("docs/guides/coming-from-redis.md");
  const code = `${blocks(page, "ts")}
    {
      const { clerk } = await startNode({ dataDir: "table" });
      ${findTableCode(page)}
    }`;
  expect(await runTyped(code)).toBe(blocks(page, "text"));
});

it("the CommonJS application in docs/guides/coming-from-redis.md is ready once its cluster has formed", async () => {
  const [store, app] = new Page("docs/guides/coming-from-redis.md").code("js");
  const ports = await freePorts(4);
  const peers = ports.slice(2).map((port) => `127.0.0.1:${port}`);
  const startInstance = async (id: number): Promise<Subprocess> => {
    const cwd = path.join(dir, `commonjs${id}`);
    const network = JSON.stringify({
      address: peers[id],
      peers,
      secret: "3f9a1c7e5b2d8046".repeat(2),
    });
    await mkdir(cwd);
    await writeFile(path.join(cwd, "package.json"), "{}");
    await writeFile(path.join(cwd, "store.js"), store!.replace('"data"', `"data", ...${network}`));
    await writeFile(path.join(cwd, "app.js"), app!.replace("8080", `${ports[id]}`));
    return new Subprocess(["app.js"], { cwd });
  };
  const get = (route: string) =>
    fetch(`http://127.0.0.1:${ports[0]}${route}`).catch(() => undefined);
  await startInstance(0);
  expect(await eventually("a response", () => get("/readyz"))).toHaveProperty("status", 503);
  await startInstance(1);
  await eventually("readiness", async () => (await get("/readyz"))?.ok);
  expect(await (await get("/"))!.text()).toBe("1");
});

it("the first program in docs/guides/embedding.md runs, and the second compiles", async () => {
  const page = readPage("docs/guides/embedding.md");
  const [alone, cluster] = page.split("\n## Growing to three instances\n");
  const code = blocks(alone!, "ts").replace(`"data"`, `"alone"`);
  expect(await runTyped(code)).toBe(blocks(alone!, "text"));
  await writeFile(path.join(dir, "cluster.ts"), blocks(cluster!, "ts"));
  await compile("cluster.ts");
});

it.each([
  ["only closes its listener", 'process.once("SIGTERM", () => server.close());', /served\n$/],
  ["has no signal handler", "", /finished\n$/],
])(
  "lib/store.js in docs/guides/frameworks.md ends a server that %s",
  async (_, handler, ending) => {
    const store = new Page("docs/guides/frameworks.md")
      .code("js")
      .find((block) => block.startsWith("// lib/store.js"))!;
    await writeFile(
      path.join(dir, "store.js"),
      store.replace("console.log(job.message)", "handleJob()").replace(`"data"`, `"shutdown"`),
    );
    const output = await run(`import { once } from "node:events";
    import { createServer, get } from "node:http";
    import { setTimeout } from "node:timers/promises";
    import { Queue } from "mprpc-raft";

    const server = createServer().listen(0, "127.0.0.1");
    ${handler}
    let clerk;
    for (const edition of [1, 2, 3]) clerk = await (await import("./store.js?" + edition)).getClerk();
    console.log(process.listenerCount("SIGINT"), "listener");

    // The signal arrives during a job, and during a request that needs the store after that job.
    get({ host: "127.0.0.1", port: server.address().port, agent: false });
    const [, response] = await once(server, "request");
    globalThis.handleJob = async () => {
      process.kill(process.pid, "SIGTERM");
      await setTimeout(200);
      console.log("finished");
    };
    await new Queue(clerk, "emails").enqueue("");
    while (server.listening) await setTimeout(10);
    await setTimeout(1_000);
    await clerk.put("late", "");
    response.end(() => console.log("served"));`);
    expect(output).toMatch(/^1 listener\nfinished\n/);
    expect(output).toMatch(ending);
  },
);

it.each(["guides/state-machines", "guides/recipes", "guides/patterns", "reference/values"])(
  "the code in docs/%s.md prints the documented output",
  async (name) => {
    const page = readPage(`docs/${name}.md`);
    expect(await runTyped(blocks(page, "ts"))).toBe(blocks(page, "text"));
  },
);

it.each([
  ["ends first", ""],
  ["ends last", 'while (!(await previews.has("doc"))) await sleep(10);'],
])("the guide's debounce keeps an event that arrives during a job, which %s", async (_, wait) => {
  const code = new Page("docs/guides/patterns.md").code("ts");
  const program = `${code[0]!.replace('"patterns"', "randomUUID()")}
    import { setTimeout as sleep } from "node:timers/promises";
    import { Queue } from "mprpc-raft";
    ${code.find((block) => block.includes("function onEdit"))}
    async function renderPreview(text: string): Promise<string> {
      console.log(text);
      if (text !== "old") return text;
      await onEdit("doc", "new");
      ${wait}
      return text;
    }
    await onEdit("doc", "old");
    await edits.idle();
    await previewer.stop();
    console.log(await previews.get("doc"), await lastEdits.count());`;
  expect(await runTyped(program)).toBe("old\nnew\nnew 0\n");
});

it("the first program in docs/guides/connections.md prints the documented output", async () => {
  const [port] = await freePorts(1);
  const page = new Page("docs/guides/connections.md");
  const code = page.code("js")[0]!.replaceAll("7790", `${port}`);
  expect(await run(code)).toBe(page.code("text")[0]);
});

it("the program in docs/guides/raft.md runs on three nodes", async () => {
  const ports = await freePorts(3);
  const code = blocks(readPage("docs/guides/raft.md"), "ts").replace(
    "7101, 7102, 7103",
    ports.join(),
  );
  for (const file of ["counter.ts", "counter.mjs"]) await writeFile(path.join(dir, file), code);
  await compile("counter.ts");
  // The second run restores the snapshot of the first, and continues from its value.
  for (const texts of [[": 42\n"], ["snapshot ", ": 84\n"]]) {
    const nodes = ports.map((_, me) => new Subprocess(["counter.mjs", `${me}`], { cwd: dir }));
    for (const node of nodes) for (const text of texts) await node.prints(text);
    for (const { child } of nodes) child.kill("SIGINT");
    for (const node of nodes) expect(await node.result()).toMatchObject({ code: 0, err: "" });
  }
});

it.each(["rpc", "grpc"])(
  "the code in docs/guides/%s.md prints the documented output",
  async (name) => {
    const page = name === "rpc" ? rpcGuide : readPage(`docs/guides/${name}.md`);
    const [port] = await freePorts(1);
    await generate("shop.proto", blocks(page, "proto"));
    expect(await run(blocks(page, "js").replace("7789", `${port}`))).toBe(blocks(page, "text"));
  },
);

it.each(["data-model", "locks"])("the code in docs/guides/%s.md runs", async (name) => {
  const page = readPage(`docs/guides/${name}.md`);
  const code = blocks(page, "ts").replace("nodes.conf", await startServer());
  expect(await runTyped(code)).toBe(blocks(page, "text"));
});
