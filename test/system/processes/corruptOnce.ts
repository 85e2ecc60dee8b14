import { createPatchFlags } from "../../support/processCluster.js";

/** Node.js flags that make a node store a wrong value for "key7" once. */
export function corruptOnce(): readonly string[] {
  return createPatchFlags(`
    const { put } = SkipList.prototype;
    let isWrong = true;
    SkipList.prototype.put = function (key, value, lease) {
      const isHit = isWrong && Buffer.from(key).toString() === "key7";
      if (isHit) isWrong = false;
      return put.call(this, key, isHit ? Buffer.from("8") : value, lease);
    };`);
}
