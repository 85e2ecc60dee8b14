import { onTestFinished } from "vitest";
import { Versions } from "../../../kvserver/mvcc/versions.js";
import { countCompares as countBufferCompares } from "../../support/countCompares.js";

/** Counts key comparisons until the end of the test, including those that the store makes in place. */
export function countCompares(): () => number {
  const bufferCompares = countBufferCompares();
  const { prototype } = Versions;
  const compareKey: Versions["compareKey"] = Reflect.get(prototype, "compareKey");
  let count = 0;
  prototype.compareKey = function (block, key, from) {
    count++;
    return compareKey.call(this, block, key, from);
  };
  onTestFinished(() => void (prototype.compareKey = compareKey));
  return () => count + bufferCompares();
}
