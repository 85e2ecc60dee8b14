import { expect, it } from "vitest";
import { keyView } from "../../../kvserver/admin/api/keys.js";
import { KvStateMachine } from "../../../kvserver/state/stateMachine.js";

it("does not block the event loop while listing a key's large historical values", async () => {
  const machine = new KvStateMachine();
  const key = Buffer.from("x");
  for (let byte = 100; byte < 200; byte++) {
    machine.data.put(key, Buffer.alloc(64 * 1024, byte));
    machine.data.commit();
  }
  let turns = 0;
  const count = (): void => {
    turns++;
    turn = setImmediate(count);
  };
  let turn = setImmediate(count);
  const view = await keyView({ machine, leaseLeftMs: () => null }, key);
  clearImmediate(turn);
  expect(turns).toBeGreaterThan(40);
  const { history } = view!;
  expect(history.map(({ value }) => value!.slice(0, 4))).toEqual(
    Array.from({ length: 50 }, (_, i) => `\\x${(199 - i).toString(16)}`),
  );
  expect(history.every(({ isCut }) => isCut)).toBe(true);
});
