import { createInterface } from "node:readline";
import { Readable } from "node:stream";
import { json } from "node:stream/consumers";
import { expect, test } from "vitest";
import { evaluateGuide } from "../../support/guideCode.js";

interface Ledger {
  balances: Map<number, number>;
  snapshot(): string | Iterable<string>;
  restore(data: Readable): Promise<void>;
}

const classes = evaluateGuide(
  "state-machines.md",
  /^class (Ledger|LargeLedger) .*?^}$/gms,
  "{ Ledger, LargeLedger }",
  { createInterface, json },
) as Record<string, new () => Ledger>;

function toStream(snapshot: string | Iterable<string>): Readable {
  return Readable.from(Array.from(snapshot, (chunk) => Buffer.from(chunk)));
}

// During a rolling upgrade, snapshots travel in both directions.
test.each([
  ["LargeLedger", "Ledger"],
  ["Ledger", "LargeLedger"],
  ["LargeLedger", "LargeLedger"],
])("the guide's %s restores a snapshot of its %s", async (readerName, writerName) => {
  for (const accounts of [[], [1], [1, -2, 30]]) {
    const [reader, writer] = [new classes[readerName]!(), new classes[writerName]!()];
    reader.balances.set(99, 1);
    writer.balances = new Map(accounts.map((account, at) => [account, 100 * at]));
    await reader.restore(toStream(writer.snapshot()));
    expect(reader.balances).toEqual(writer.balances);
  }
});

test("the guide's LargeLedger rejects a snapshot in an unknown format", async () => {
  await expect(new classes.LargeLedger!().restore(toStream("1 100\n"))).rejects.toThrow("JSON");
});
