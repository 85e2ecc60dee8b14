import { fileURLToPath } from "node:url";
import { describe, expect, test } from "vitest";
import { Subprocess } from "../../support/subprocess.js";
import { tempDir } from "../../support/tempDir.js";
import { isThorough } from "../../support/thorough.js";

const program = fileURLToPath(new URL("sweep.mjs", import.meta.url));

interface Fault {
  readonly call: string;
  /** From the node's "error" event, and from rejected calls. */
  readonly errors: string[];
}

/** A node that stops must name the cause. */
function isHandled({ call, errors }: Fault, code: string): boolean {
  const mustStop = /^(write|fsync|fdatasync)$/.test(call);
  const mayStop = code === "EIO" && !/^(rss|statfs|readFile \/(proc|sys))/.test(call);
  return errors.length === 0 ? !mustStop : (mustStop || mayStop) && errors.join().includes(code);
}

/** Steps that restart the node for most faults fail only every nth call, unless the run is thorough. */
const strides = { start: 47, write: 17, idle: 1, attach: 2, takeover: 53, close: 3 };

describe.each(["EMFILE", "EIO"])("if a system call fails with %s", (code) => {
  test.each(Object.entries(strides))(
    "in the step %s, the node recovers or stops, and loses nothing",
    async (step, stride) => {
      const plan = { root: tempDir(), step, code, first: 1, stride: isThorough ? 1 : stride };
      const result = await new Subprocess([program, JSON.stringify(plan)]).result();
      expect(result).toMatchObject({ code: 0, err: "", out: expect.stringContaining("call") });
      const faults = result.out
        .trim()
        .split("\n")
        .map((line) => JSON.parse(line) as Fault);
      expect(faults.filter((fault) => !isHandled(fault, code))).toEqual([]);
    },
    isThorough ? 3_600_000 : 600_000,
  );
});
