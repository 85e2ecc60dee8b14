/** Takes the guide's recipe through each tool's whole cycle: develop, edit, build, run, build again, and find the data. */

import { mkdir, rm, writeFile } from "node:fs/promises";
import path from "node:path";
import { describe, expect, test } from "vitest";
import { eventually } from "../../support/eventually.js";
import { freePorts } from "../../support/freePorts.js";
import type { Subprocess } from "../../support/subprocess.js";
import { findBlock } from "./containers/images.js";
import { fetchText, killGroup, runTool, shareProject } from "./project.js";

interface Tool {
  readonly name: string;
  readonly packages: readonly string[];
  readonly storeFile?: string;
  /** They serve the result of `visit` at /visit. */
  readonly files: Readonly<Record<string, string>>;
  /** Like the other commands, arguments of Node.js. */
  readonly dev: string;
  readonly build?: string;
  readonly start: string;
}

/** Nuxt and SvelteKit don't support Node.js 20. */
const nodePackage = `node-${process.platform}-${process.arch}`;

/** The guide's module with a handler that records its edition, and a function that returns the editions that run jobs. */
const store = `${findBlock("frameworks.md", "// lib/store.js").replace(
  "console.log(job.message)",
  "clerk.put(job.message, String(edition))",
)}
const edition = 0;
export async function visit() {
  const clerk = await getClerk();
  const keys = Array.from({ length: 20 }, () => crypto.randomUUID());
  await Promise.all(keys.map((key) => new Queue(clerk, "emails").enqueue(key)));
  for (const key of keys) while ((await clerk.get(key)) === undefined);
  const handlers = new Set(await Promise.all(keys.map((key) => clerk.get(key))));
  return JSON.stringify({ edition, handlers: [...handlers], count: Number(await clerk.add("visits", 1)) });
}`;

const tools: Tool[] = [
  {
    name: "Next.js",
    packages: ["next@16.5.3", "react@19.3.1", "react-dom@19.3.1"],
    files: {
      "next.config.js": 'export default { output: "standalone" };',
      "instrumentation.js": findBlock("frameworks.md", "// instrumentation.js"),
      "app/visit/route.js": `import { visit } from "../../lib/store.js";
        export const GET = async () => new Response(await visit());`,
    },
    dev: "node_modules/.bin/next dev --hostname 127.0.0.1",
    build: "node_modules/.bin/next build",
    start: ".next/standalone/server.js",
  },
  {
    name: "Nuxt",
    packages: ["nuxt@4.7.1"],
    storeFile: "server/lib/store.js",
    files: {
      "nuxt.config.js": "export default { telemetry: false, devtools: { enabled: false } };",
      "server/routes/visit.js": `import { visit } from "../lib/store.js";
        export default defineEventHandler(visit);`,
    },
    dev: "node_modules/.bin/nuxt dev",
    build: "node_modules/.bin/nuxt build",
    start: ".output/server/index.mjs",
  },
  {
    name: "SvelteKit",
    packages: [
      "@sveltejs/kit@3.7.0",
      "@sveltejs/adapter-node@6.0.6",
      "@sveltejs/vite-plugin-svelte@7.4.0",
      "svelte@5.63.0",
      "vite@8.4.6",
    ],
    files: {
      "vite.config.js": `import adapter from "@sveltejs/adapter-node";
        import { sveltekit } from "@sveltejs/kit/vite";
        const server = { host: process.env.HOST, port: Number(process.env.PORT) };
        export default { plugins: [sveltekit({ adapter: adapter() })], server };`,
      "src/app.html": "%sveltekit.head%<div>%sveltekit.body%</div>",
      "src/routes/visit/+server.js": `import { visit } from "../../../lib/store.js";
        export const GET = async () => new Response(await visit());`,
    },
    dev: "node_modules/.bin/vite dev",
    build: "node_modules/.bin/vite build",
    start: "build/index.js",
  },
  {
    name: "nodemon",
    packages: ["nodemon@3.1.14"],
    files: {
      "main.js": `import { createServer } from "node:http";
        import { visit } from "./lib/store.js";
        createServer(async (_, response) => response.end(await visit())).listen(process.env.PORT, process.env.HOST);`,
    },
    dev: "node_modules/.bin/nodemon --no-update-notifier main.js",
    start: "main.js",
  },
];

describe.each(tools)("$name", (tool) => {
  const { packages, storeFile = "lib/store.js", files, dev, build, start } = tool;
  const dir = shareProject(`${nodePackage}@24.24.0`, ...packages);

  test("keeps the data, and runs only the latest handler", async () => {
    // The sample applications would become part of the build.
    for (const name of ["app", "server.mjs"]) await rm(path.join(dir, name), { recursive: true });
    for (const [file, text] of Object.entries({ ...files, [storeFile]: store })) {
      await mkdir(path.dirname(path.join(dir, file)), { recursive: true });
      await writeFile(path.join(dir, file), text);
    }
    const [port = 0] = await freePorts(1);
    const node = path.join(dir, "node_modules", nodePackage, "bin/node");
    const env = {
      HOST: "127.0.0.1",
      HOSTNAME: "127.0.0.1",
      PORT: String(port),
      DATA_DIR: path.join(dir, "data"),
    };
    const run = (command: string) => runTool(dir, command.split(" "), env, node);
    const visit = async () =>
      JSON.parse(await fetchText(port, "/visit")) as { edition: number; count: number };
    let count = 0;
    async function expectEdition(edition: number): Promise<void> {
      const first = await eventually(`edition ${edition} to be served`, async () => {
        const response = await visit().catch(() => undefined);
        return response?.edition === edition ? response : undefined;
      });
      expect(first.count).toBeGreaterThan(count);
      count = first.count + 1;
      expect(await visit()).toEqual({ edition, handlers: [String(edition)], count });
    }

    const developing = run(dev);
    await expectEdition(0);
    for (const edition of [1, 2]) {
      await writeFile(
        path.join(dir, storeFile),
        store.replace("edition = 0", `edition = ${edition}`),
      );
      await expectEdition(edition);
    }
    await killGroup(developing);

    for (let round = 0; round < 2; round++) {
      if (build !== undefined) await expectSuccess(run(build));
      const serving = run(start);
      await expectEdition(2);
      await killGroup(serving);
    }
  });
});

async function expectSuccess(command: Subprocess): Promise<void> {
  expect(await command.exitCode).toBe(0);
}
