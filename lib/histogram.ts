/** Latency histograms. An observation costs a few nanoseconds, so they are always enabled. */

const lowestMs = 1 / 32;
/** Four buckets per doubling, so a quantile is overestimated by at most 19%. */
const perDoubling = 4;
const doublings = 22;

/** Upper bucket bounds in ms. The last bucket is unbounded. */
export const bucketLimitsMs: readonly number[] = Array.from(
  { length: doublings * perDoubling + 1 },
  (_, bucket) => lowestMs * 2 ** (bucket / perDoubling),
);

/** Counts durations per bucket since process start. */
export class Histogram {
  readonly buckets = new Float64Array(bucketLimitsMs.length + 1);
  sumMs = 0;
  lastMs = 0;

  /** Records `times` operations that each took `ms`. */
  observe(ms: number, times = 1): void {
    const bucket = ms <= lowestMs ? 0 : Math.ceil(Math.log2(ms / lowestMs) * perDoubling);
    this.buckets[Math.min(bucket, bucketLimitsMs.length)]! += times;
    this.sumMs += ms * times;
    this.lastMs = ms;
  }

  get count(): number {
    return this.buckets.reduce((sum, count) => sum + count, 0);
  }
}

/** A sliding window over a histogram's most recent observations. */
export class HistogramWindow {
  readonly #histogram: Histogram;
  #before: Float64Array;
  #last: Float64Array;

  constructor(histogram: Histogram) {
    this.#histogram = histogram;
    this.#before = histogram.buckets.slice();
    this.#last = this.#before;
  }

  /** Slides the window, dropping observations recorded before the previous `advance`. */
  advance(): void {
    this.#before = this.#last;
    this.#last = this.#histogram.buckets.slice();
  }

  get count(): number {
    return this.#histogram.count - this.#before.reduce((sum, count) => sum + count, 0);
  }

  /** Returns the latency at the given quantile (0 to 1), or 0 if the window is empty. */
  quantileMs(quantile: number): number {
    const counts = this.#histogram.buckets.map((count, bucket) => count - this.#before[bucket]!);
    let left = counts.reduce((sum, count) => sum + count, 0) * quantile;
    if (left === 0) return 0;
    const bucket = counts.findIndex((count) => (left -= count) <= 0);
    return bucketLimitsMs[bucket] ?? bucketLimitsMs.at(-1)!;
  }
}
