import { describe, expect, test } from "vitest";
import { RpcError, RpcStatus, type MprpcController } from "../../rpc/index.js";
import { bytes } from "../support/bytes.js";
import { waitTimeoutMs } from "../support/eventually.js";
import type { GetReply } from "../support/kvServerRpc.js";
import { execute } from "../support/subprocess.js";
import { tempDir } from "../support/tempDir.js";
import { hasTool } from "../support/tools.js";
import { endless, startFeed, texts } from "./streamSupport.js";
import { settled, text, until } from "./support.js";

/** A Python client, written solely from docs/reference/wire.md, calls a provider. */

const detail = { type: "shop.v1.Gone", value: Uint8Array.of(8, 7) };

/** Runs the client without leaving compiled Python modules in the source tree. */
async function runScenario(port: number): Promise<unknown> {
  const cache = tempDir();
  const { stdout } = await execute("python3", ["test/rpc/python/scenario.py", String(port)], {
    env: { ...process.env, PYTHONPYCACHEPREFIX: cache },
    timeout: waitTimeoutMs,
  });
  return JSON.parse(stdout);
}

describe.runIf(hasTool("python3"))("a Python client", () => {
  test("calls, cancels, streams and drains as specified in docs/reference/wire.md", async () => {
    const { provider, feed, port, errors } = await startFeed();
    const canceled: MprpcController[] = [];
    let oneWay = 0;
    const drained: Promise<void>[] = [];
    const commands: Record<string, (c: MprpcController) => Promise<GetReply.$Properties> | null> = {
      fail: () => {
        throw new RpcError(RpcStatus.FAILED_PRECONDITION, "gone", { details: [detail] });
      },
      // Delay the reply, so that the provider sends its initial ping first.
      one: async () => {
        await settled();
        return { Value: bytes("one") };
      },
      wait: () => new Promise(() => {}),
      "wait until canceled": (controller) => {
        canceled.push(controller);
        return new Promise(() => {});
      },
      "one-way": () => {
        oneWay++;
        return null;
      },
      drain: () => {
        drained.push(provider.close(500));
        return null;
      },
    };
    feed.get = ({ Key }, controller) => {
      controller.replyMetadata = controller.metadata;
      return commands[text(Key)]?.(controller) ?? { Value: Key };
    };
    const flood = endless(100);
    feed.watch = ({ Key }, controller) => {
      if (text(Key) === "endless") return flood.iterable;
      if (text(Key) === "fail") throw new RpcError(RpcStatus.ABORTED, "no stream");
      controller.replyMetadata.set("begin", "1");
      controller.trailingMetadata.set("end", "2");
      return texts(...Array.from({ length: 50 }, (_, n) => `message ${n}`));
    };

    expect(await runScenario(port)).toEqual({
      unary: ["one", [["token", "t1"]]],
      many: true,
      large: 1_000_000,
      detail: ["FAILED_PRECONDITION", "gone", [["shop.v1.Gone", "0807"]], false],
      otherPackage: "unknown service other.Feed; available: test.Feed",
      unknown: "UNIMPLEMENTED",
      deadline: "DEADLINE_EXCEEDED",
      stream: Array.from({ length: 50 }, (_, n) => `message ${n}`),
      initial: [["begin", "1"]],
      trailing: [null, [["end", "2"]]],
      streamFailed: "ABORTED",
      pingsAnswered: 1,
      rejected: ["UNAVAILABLE", true],
    });
    expect(oneWay).toBe(1);
    expect(canceled.map((controller) => controller.isCanceled())).toEqual([true]);
    await until(() => flood.closed === 1, "the end of the canceled stream");
    // The server is at most one window ahead of the client.
    expect(flood.made).toBeLessThan(10_000 + 65_536 / 100);
    await Promise.all(drained);
    expect(errors).toEqual([]);
  });
});
