import { formatBytes } from "../../lib/bytes.js";
import type { ServerStatus } from "../../proto/nodeStatus.js";
import type { Finding, Forecast } from "./apiTypes.js";
import { caRotationAdvice, getRenewalAdvice } from "./diagnosis/certificates.js";
import { findLeader, type Observation } from "./observer.js";

interface Sample {
  readonly atMs: number;
  readonly value: number;
}

const sampleMs = 60_000;
const maxSamples = 24 * 60;
/** Minimum sampling period for a reliable trend. */
const minTrendMs = 10 * 60_000;
/** Events beyond this horizon are not forecast. */
const horizonMs = 365 * 24 * 3600 * 1000;

/** Samples disk and storage usage once a minute, retained for a day, to forecast when capacity runs out. */
export class Trends {
  readonly #samples = new Map<string, Sample[]>();
  #sampledMs = 0;

  record({ atMs, nodes }: Observation): void {
    if (atMs - this.#sampledMs < sampleMs) return;
    this.#sampledMs = atMs;
    for (const { id, status } of nodes) {
      if (status === null) continue;
      this.#add(`disk ${id}`, { atMs, value: status.diskFreeBytes });
      if (status.role !== "leader") continue;
      this.#add("data", { atMs, value: status.maxDataBytes - status.dataBytes });
    }
  }

  /**
   * Returns the forecasts, soonest first.
   * @param findings current findings; those about expired certificates or exhausted capacity are listed first.
   */
  forecasts({ atMs, nodes }: Observation, findings: readonly Finding[]): Forecast[] {
    const forecasts: Forecast[] = [];
    for (const { id, status } of nodes) {
      if (status === null) continue;
      forecasts.push(...certificateForecast(id, status));
      // 0 means that the free space is unknown.
      if (!status.diskIsLow && status.diskFreeBytes > 0)
        forecasts.push(this.#diskForecast(id, status, atMs));
    }
    const leader = findLeader(nodes)?.status;
    // A custom state machine has no quota.
    if (leader && leader.maxDataBytes > 0) forecasts.push(this.#dataForecast(leader, atMs));
    const ahead = forecasts.filter((forecast) => forecast.atMs === null || forecast.atMs > atMs);
    return [
      ...findings.filter(hasOccurred).map(({ what, why, remedy }) => ({ what, atMs, why, remedy })),
      ...ahead.sort((a, b) => (a.atMs ?? Infinity) - (b.atMs ?? Infinity)),
    ];
  }

  #diskForecast(id: number, { diskFreeBytes }: ServerStatus, nowMs: number): Forecast {
    return {
      what: `Node ${id} runs out of disk space`,
      atMs: this.#zeroAt(`disk ${id}`, nowMs),
      why: `${formatBytes(diskFreeBytes)} free`,
      remedy: `Free up disk space on node ${id}, or expand the volume`,
    };
  }

  #dataForecast({ dataBytes, maxDataBytes }: ServerStatus, nowMs: number): Forecast {
    return {
      what: "Storage quota is reached",
      atMs: this.#zeroAt("data", nowMs),
      why: `${formatBytes(dataBytes)} of ${formatBytes(maxDataBytes)} used`,
      remedy: "Delete keys, or raise maxDataBytes on all nodes",
    };
  }

  #add(name: string, sample: Sample): void {
    const samples = this.#samples.get(name) ?? [];
    samples.push(sample);
    if (samples.length > maxSamples) samples.shift();
    this.#samples.set(name, samples);
  }

  /** Linearly extrapolates when a series reaches 0. Returns null if that is beyond the horizon. */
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

/** Whether the finding reports an expired certificate or exhausted capacity. */
function hasOccurred({ id, severity }: Finding): boolean {
  if (id === "data-full") return severity === "critical";
  return id === "disk-full" || id === "certificate-expired";
}

function certificateForecast(id: number, status: ServerStatus): Forecast[] {
  const { certificateExpiresAtMs, caExpiresAtMs } = status;
  if (certificateExpiresAtMs === 0) return [];
  const remedy = getRenewalAdvice(id, status.embedded);
  const why = "node certificates are valid for one year, CA certificates for ten";
  return [
    { what: `The certificate of node ${id} expires`, atMs: certificateExpiresAtMs, why, remedy },
    {
      what: `The CA certificate of node ${id} expires`,
      atMs: caExpiresAtMs,
      why,
      remedy: caRotationAdvice,
    },
  ];
}
