import { expect, test } from "vitest";
import { BusyKeys } from "../../../kvserver/requests/busyKeys.js";
import { bytes } from "../commands.js";
import { VirtualEnvironment } from "../../support/virtualClock.js";

test("a hot key is found among many others, and counting stops afterwards", async () => {
  const environment = new VirtualEnvironment();
  const busyKeys = new BusyKeys(environment);
  const counted = busyKeys.count();
  expect(busyKeys.count()).toBe(counted);
  for (let i = 0; i < 20_000; i++) {
    busyKeys.add("writes", [{ key: bytes(`key ${i}`) }]);
    if (i % 100 === 0) busyKeys.add("reads", [{ key: bytes("busy") }, { key: bytes("second") }]);
    if (i % 200 === 0) busyKeys.add("writes", [{ key: bytes("busy") }]);
  }
  await environment.advance(1_000);
  const [first, second] = await counted;
  expect(first).toEqual({ key: Buffer.from("busy"), reads_per_s: 200, writes_per_s: 100 });
  expect(second).toEqual({ key: Buffer.from("second"), reads_per_s: 200, writes_per_s: 0 });

  const next = busyKeys.count();
  await environment.advance(1_000);
  expect(await next).toEqual([]);
});
