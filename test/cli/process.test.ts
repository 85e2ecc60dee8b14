import { spawn } from "node:child_process";
import path from "node:path";
import { afterAll, beforeAll, describe, expect, it } from "vitest";
import { mprpcScript } from "../support/processCluster.js";
import { InProcessCluster } from "../support/inProcessCluster.js";

interface Ran {
  readonly code: number | null;
  readonly out: Buffer;
  readonly err: string;
}

describe("mprpc kv as a process", () => {
  let cluster: InProcessCluster;

  beforeAll(async () => (cluster = await InProcessCluster.start(1)));
  afterAll(() => cluster.close());

  function run(args: readonly string[], stdin: Uint8Array = Buffer.alloc(0)): Promise<Ran> {
    const child = spawn(process.execPath, [mprpcScript, "kv", "-f", cluster.nodesFile, ...args]);
    const out: Buffer[] = [];
    const err: Buffer[] = [];
    child.stdout.on("data", (chunk: Buffer) => out.push(chunk));
    child.stderr.on("data", (chunk: Buffer) => err.push(chunk));
    child.stdin.end(stdin);
    return new Promise((resolve, reject) => {
      child.on("error", reject);
      child.on("close", (code) =>
        resolve({ code, out: Buffer.concat(out), err: Buffer.concat(err).toString() }),
      );
    });
  }

  it("puts a value from stdin, reads it back, and exits", async () => {
    const value = "line\n".repeat(100_000);
    expect(await run(["put", "x", "-"], Buffer.from(value))).toMatchObject({ code: 0, err: "" });
    const got = await run(["get", "x"]);
    expect(got).toMatchObject({ code: 0, err: "" });
    expect(got.out.toString()).toBe(value);
  });

  it("a script exits even if it does not close its Clerk", async () => {
    const clerk = path.resolve("dist/clerk/index.js");
    const text = `
      import { Clerk } from ${JSON.stringify(clerk)};
      const clerk = new Clerk(${JSON.stringify(cluster.nodes)});
      await clerk.put("unclosed", "1");
      process.stdout.write(await clerk.getString("unclosed"));`;
    const child = spawn(process.execPath, ["--input-type=module", "--eval", text]);
    let out = "";
    child.stdout.on("data", (chunk: Buffer) => (out += chunk.toString()));
    const code = await new Promise((resolve) => child.once("close", resolve));
    expect([code, out]).toEqual([0, "1"]);
  });

  it("exits silently when stdout is closed", async () => {
    await run(["put", "large", "-"], Buffer.alloc(3_000_000, "v"));
    const child = spawn(process.execPath, [
      mprpcScript,
      "kv",
      "-f",
      cluster.nodesFile,
      "get",
      "large",
    ]);
    let err = "";
    child.stderr.on("data", (chunk: Buffer) => (err += chunk.toString()));
    child.stdout.once("data", () => child.stdout.destroy());
    const code = await new Promise((resolve) => child.on("close", resolve));
    expect({ code, err }).toEqual({ code: 1, err: "" });
  });
});
