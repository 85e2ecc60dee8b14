import { expect, test } from "vitest";
import { Keepalive, type KeepaliveOwner } from "../../../rpc/connection/keepalive.js";
import { closeLater } from "../../support/cleanup.js";
import { until } from "../support.js";

/** Counts event-loop iterations until it is stopped. */
function countTicks(): { now: number; stop: () => void } {
  const ticks = { now: 0, stop: () => {} };
  const next = (): void => {
    ticks.now++;
    const immediate = setImmediate(next);
    ticks.stop = () => clearImmediate(immediate);
  };
  next();
  return ticks;
}

test("when many connections go idle together, only a few are pinged per tick", async () => {
  const count = 640;
  const pingsOf = new Map<number, number>();
  const pinged = new Set<KeepaliveOwner>();
  const ticks = countTicks();
  for (let i = 0; i < count; i++) {
    const owner: KeepaliveOwner = {
      canPing: true,
      canDetectTimeout: true,
      ping: () => {
        pinged.add(owner);
        pingsOf.set(ticks.now, (pingsOf.get(ticks.now) ?? 0) + 1);
      },
      onDead: () => {},
    };
    const keepalive = new Keepalive(owner, 20, 60_000);
    closeLater(() => keepalive.stop());
    keepalive.start();
  }
  await until(() => pinged.size === count, "every connection is pinged");
  ticks.stop();
  expect(Math.max(...pingsOf.values())).toBeLessThanOrEqual(128);
});
