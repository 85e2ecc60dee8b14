import type { Clerk } from "../../../clerk/index.js";

/** Puts `count` keys under `prefix`, in transactions of the maximum size. */
export async function putMany(clerk: Clerk, prefix: string, count: number): Promise<void> {
  for (let begin = 0; begin < count; begin += 1_024) {
    const steps = clerk.transaction();
    for (let i = begin; i < Math.min(count, begin + 1_024); i++) steps.put(`${prefix}${i}`, "{}");
    await steps.commit();
  }
}
