import type { ServerStatus } from "../../proto/status.js";
import { formatBytes } from "../../lib/bytes.js";
import type { Finding, Forecast } from "./api/types.js";
import { exchange, renewal } from "./certificates.js";
import { leaderOf, type Observation } from "./observer.js";

interface Sample {
  readonly atMs: number;
  readonly value: number;
}

const sampleMs = 60_000;
const maxSamples = 24 * 60;
/** A trend over a shorter time is not reliable. */
const minTrendMs = 10 * 60_000;
/** What is further away than this is not forecast. */
const horizonMs = 365 * 24 * 3600 * 1000;

/** Keeps one value a minute, for a day, of everything that may fill up, in order to forecast when it will. */
export class Trends {
  readonly #samples = new Map<string, Sample[]>();
  #sampledMs = 0;

  observed({ atMs, nodes }: Observation): void {
    if (atMs - this.#sampledMs < sampleMs) return;
    this.#sampledMs = atMs;
    for (const { id, status } of nodes) {
      if (status === null) continue;
      this.#add(`disk ${id}`, { atMs, value: status.DiskFreeBytes });
      if (status.Role !== "leader") continue;
      this.#add("data", { atMs, value: status.MaxDataBytes - status.DataBytes });
      this.#add("revision", { atMs, value: status.Revision });
    }
  }

  /**
   * The soonest first.
   * @param findings some of which say what has expired or is full already.
   */
  forecasts({ atMs, nodes }: Observation, findings: readonly Finding[]): Forecast[] {
    const forecasts: Forecast[] = [];
    for (const { id, status } of nodes) {
      if (status === null) continue;
      forecasts.push(...certificateForecast(id, status));
      // 0 means that the free space is unknown.
      if (!status.DiskIsLow && status.DiskFreeBytes > 0)
        forecasts.push(this.#diskForecast(id, status, atMs));
    }
    const leader = leaderOf(nodes)?.status;
    if (leader)
      forecasts.push(this.#dataForecast(leader, atMs), this.#historyForecast(leader, atMs));
    const ahead = forecasts.filter((forecast) => forecast.atMs === null || forecast.atMs > atMs);
    return [
      ...findings.filter(isOver).map(({ what, why, doNext }) => ({ what, atMs, why, doNext })),
      ...ahead.sort((a, b) => (a.atMs ?? Infinity) - (b.atMs ?? Infinity)),
    ];
  }

  #diskForecast(id: number, { DiskFreeBytes }: ServerStatus, nowMs: number): Forecast {
    return {
      what: `The disk of node ${id} is full`,
      atMs: this.#zeroAt(`disk ${id}`, nowMs),
      why: `${formatBytes(DiskFreeBytes)} are free`,
      doNext: `Free some space on the disk of node ${id}, or enlarge it`,
    };
  }

  #dataForecast({ DataBytes, MaxDataBytes }: ServerStatus, nowMs: number): Forecast {
    return {
      what: "Storage is full",
      atMs: this.#zeroAt("data", nowMs),
      why: `${formatBytes(DataBytes)} of ${formatBytes(MaxDataBytes)} are used`,
      doNext: "Delete keys, or raise maxDataBytes on all nodes",
    };
  }

  /** The history never runs full: it forgets the oldest versions. */
  #historyForecast({ HistoryFloor, HistoryBytes }: ServerStatus, nowMs: number): Forecast {
    const samples = this.#samples.get("revision") ?? [];
    const oldest = samples.findLast(({ value }) => value <= HistoryFloor);
    const reach =
      oldest === undefined || HistoryFloor <= 1
        ? "all since this node has begun to look"
        : `about the last ${Math.round((nowMs - oldest.atMs) / 60_000)} minutes`;
    return {
      what: "Old versions of keys are forgotten",
      atMs: null,
      why: `the history has ${formatBytes(HistoryBytes)}, and holds ${reach}`,
      doNext: "Nothing. Watchers that are away for longer begin anew",
    };
  }

  #add(name: string, sample: Sample): void {
    const samples = this.#samples.get(name) ?? [];
    samples.push(sample);
    if (samples.length > maxSamples) samples.shift();
    this.#samples.set(name, samples);
  }

  /** When a value that falls as it has fallen so far will be 0; null if that is far away. */
  #zeroAt(name: string, nowMs: number): number | null {
    const samples = this.#samples.get(name) ?? [];
    const [first, last] = [samples[0], samples.at(-1)];
    if (first === undefined || last === undefined || last.atMs - first.atMs < minTrendMs)
      return null;
    const lostPerMs = (first.value - last.value) / (last.atMs - first.atMs);
    const leftMs = last.value / lostPerMs;
    return lostPerMs > 0 && leftMs < horizonMs ? Math.round(nowMs + leftMs) : null;
  }
}

/** Whether something has expired, or is full. */
function isOver({ id, severity }: Finding): boolean {
  if (id === "data-full") return severity === "critical";
  return id === "disk-full" || id === "certificate-expired";
}

function certificateForecast(id: number, status: ServerStatus): Forecast[] {
  const { CertificateExpiresAtMs, CaExpiresAtMs } = status;
  if (CertificateExpiresAtMs === 0) return [];
  const doNext = renewal(id);
  const why = "certificates are valid for a year, and authorities for ten";
  return [
    { what: `The certificate of node ${id} ends`, atMs: CertificateExpiresAtMs, why, doNext },
    {
      what: `The authority that node ${id} trusts ends`,
      atMs: CaExpiresAtMs,
      why,
      doNext: exchange,
    },
  ];
}
