import { expect, it } from "vitest";
import { getKeyView } from "../../../kvserver/admin/api/keys.js";
import { KvStateMachine } from "../../../kvserver/state/stateMachine.js";

it("does not block the event loop while listing a key's large historical values", async () => {
  const machine = new KvStateMachine();
  const key = Buffer.from("x");
  for (let byte = 100; byte < 200; byte++) {
    machine.data.put(key, Buffer.alloc(64 * 1024, byte));
    machine.data.commit();
  }
  let ticks = 0;
  const count = (): void => {
    ticks++;
    tick = setImmediate(count);
  };
  let tick = setImmediate(count);
  const view = await getKeyView({ machine, leaseLeftMs: () => 0 }, key);
  clearImmediate(tick);
  expect(ticks).toBeGreaterThan(40);
  const { history } = view!;
  expect(history.map(({ value }) => value!.slice(0, 4))).toEqual(
    Array.from({ length: 50 }, (_, i) => `\\x${(199 - i).toString(16)}`),
  );
  expect(history.every(({ isTruncated }) => isTruncated)).toBe(true);
});
