/** Buckets per doubling of latency, which makes each bucket 2% wide. */
const stepsPerDoubling = 36;
const buckets = 40 * stepsPerDoubling;

/** Latencies in µs, from 0.1 µs to days, in buckets of equal relative width. */
export class LatencyHistogram {
  readonly #counts = new Uint32Array(buckets);
  #count = 0;

  add(us: number): void {
    const bucket = Math.floor(Math.log2(Math.max(us, 0.1) * 10) * stepsPerDoubling);
    this.#counts[Math.min(bucket, buckets - 1)]!++;
    this.#count++;
  }

  /** Returns the quantile `share` (0 to 1), or 0 if there are no samples. */
  percentile(share: number): number {
    let rest = Math.ceil(this.#count * share);
    for (let bucket = 0; bucket < buckets && this.#count > 0; bucket++) {
      rest -= this.#counts[bucket]!;
      if (rest <= 0) return 2 ** ((bucket + 0.5) / stepsPerDoubling) / 10;
    }
    return 0;
  }
}
