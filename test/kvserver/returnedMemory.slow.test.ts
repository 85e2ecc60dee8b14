import { expect, test } from "vitest";
import { KiB, MiB } from "../../lib/bytes.js";
import { eventually } from "../support/eventually.js";
import { startProcesses } from "../support/fixtures.js";

test.runIf(process.platform === "linux")(
  "idle nodes return the memory of an expired history to the system",
  async () => {
    const clerk = (await startProcesses(2)).clerk();
    const getResidentBytes = async (): Promise<number[]> =>
      (await clerk.status()).map(({ status }) => status?.load?.memoryBytes ?? Number.NaN);
    const value = new Uint8Array(8 * KiB);
    for (let round = 0; round < 250; round++)
      await Promise.all(Array.from({ length: 100 }, (_, i) => clerk.put(`key${i}`, value)));
    // A node measures its memory only every few seconds.
    const peakBytes = await eventually("a report of the burst", async () => {
      const sizes = await getResidentBytes();
      return sizes.every((size) => size > 280 * MiB) && sizes;
    });
    expect(peakBytes).toHaveLength(2);
    await clerk.setRetention({ maxAgeMs: 1 });
    await eventually("lower resident memory", async () =>
      (await getResidentBytes()).every((size, id) => size < peakBytes[id]! - 100 * MiB),
    );
  },
);
