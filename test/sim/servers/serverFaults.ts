import { Faults } from "../faults.js";
import type { NetworkTuning } from "../network.js";
import type { FaultKind } from "./serverTuning.js";
import type { SimServer } from "./simServer.js";

/** The network during a storm. */
const storm: Partial<NetworkTuning> = {
  lossChance: 0.3,
  duplicateChance: 0.3,
  slowChance: 0.5,
  maxSlowMs: 300,
  inOrder: false,
};

/** The last leap is long enough for sessions to expire. */
const leapsMs = [100, 3_000, 10_000_000];

/** A disk may be low for so many times as long as other faults last. */
const lowDiskDurations = 4;

/** A crash during a write comes within so many disk operations. */
const maxOperationsToCrash = 20;

export class ServerFaults extends Faults<FaultKind, SimServer> {
  /** Whether a majority still has its data without that of `server`. */
  mayLoseDisk: (server: SimServer) => boolean = () => false;

  protected override mayStrike(kind: FaultKind, server: SimServer, leader: SimServer): boolean {
    if (kind === "wipe") return this.mayLoseDisk(server);
    return kind !== "wipe leader" || this.mayLoseDisk(leader);
  }

  protected override strikeOwn(kind: FaultKind, server: SimServer, leader: SimServer): void {
    switch (kind) {
      case "crash":
        return server.crash();
      case "crash all":
        return this.nodes.forEach((each) => each.crash());
      case "crash leader":
        return leader.crash();
      case "crash in a write":
        return server.crashAtOperation(this.prng.int(1, maxOperationsToCrash));
      case "wipe":
        return server.wipe();
      case "wipe leader":
        return leader.wipe();
      case "storm":
        return this.storm(storm);
      case "stall disk":
        return server.diskFaults.stall(this.duration());
      case "slow disk":
        return server.diskFaults.slowDown(this.duration());
      case "fill disk":
        return server.diskFaults.fill(this.duration());
      case "low disk":
        return server.diskFaults.runLow(this.#lowDuration());
      case "break disk":
        return server.diskFaults.break(this.duration());
      case "clock leap":
        return server.clock.leap(this.prng.pick(leapsMs));
      default:
        throw new Error(`unknown fault: ${kind}`);
    }
  }

  /** Now and then long enough for the server to notice. */
  #lowDuration(): number {
    return this.prng.int(1, lowDiskDurations) * this.tuning.maxDurationMs;
  }
}
