import { onTestFinished, vi } from "vitest";
import { FileSnapshotReader } from "../../raft/persister/snapshot/snapshotReader.js";

/** Makes a method of all snapshot readers wait until the returned function is called. */
export function stallSnapshots(method: "verify" | "read"): () => void {
  const { prototype } = FileSnapshotReader;
  const original = prototype[method] as (...args: unknown[]) => Promise<never>;
  let resume!: () => void;
  const resumed = new Promise<void>((resolve) => (resume = resolve));
  const spy = vi.spyOn(prototype, method).mockImplementation(function (
    this: unknown,
    ...args: unknown[]
  ) {
    return resumed.then(() => original.apply(this, args));
  });
  onTestFinished(() => {
    resume();
    spy.mockRestore();
  });
  return resume;
}
