import { execFile } from "node:child_process";
import { promisify } from "node:util";
import { expect, test } from "vitest";
import { waitTimeoutMs } from "../../support/eventually.js";

const keyCount = 3_000;

test("a garbage collection while a key is generated does not deadlock the process", async () => {
  const program = `
    import { MemberKey } from "./dist/raft/handshake/memberKey.js";
    import { getHeapSpaceStatistics } from "node:v8";
    const keys = new Set();
    for (let count = 0; count < ${keyCount}; count++) {
      // Fill the young generation almost completely, so that each key meets a collection at a different allocation.
      gc({ type: "minor" });
      const young = getHeapSpaceStatistics().find((it) => it.space_name === "new_space");
      for (let bytes = young.space_available_size - 8 * count; bytes > 0; bytes -= 1024)
        globalThis.garbage = new Array(Math.max(0, (Math.min(bytes, 1024) >> 3) - 6));
      keys.add(MemberKey.generate().publicKey);
    }
    process.stdout.write(String(keys.size));`;
  const flags = ["--expose-gc", "--max-semi-space-size=1", "--input-type=module"];
  const { stdout } = await promisify(execFile)(process.execPath, [...flags, "-e", program], {
    timeout: waitTimeoutMs,
  });
  expect(Number(stdout)).toBe(keyCount);
});
