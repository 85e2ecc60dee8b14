export interface Latency {
  readonly p50: number;
  readonly p90: number;
  readonly p99: number;
  readonly max: number;
}

const chunkLength = 65_536;

/** Records raw latencies in ms. Updating a histogram would compete with the nodes for CPU. */
export class LatencyRecorder {
  /** Chunked, because growing a single array would stall the measurement for many ms. */
  #chunks: Float64Array[] = [];
  #last = new Float64Array(0);
  #length = 0;

  add(ms: number): void {
    const place = this.#length++ % chunkLength;
    if (place === 0) this.#chunks.push((this.#last = new Float64Array(chunkLength)));
    this.#last[place] = ms;
  }

  reset(): void {
    this.#chunks = [];
    this.#length = 0;
  }

  get count(): number {
    return this.#length;
  }

  summary(): Latency {
    const all = new Float64Array(this.#chunks.length * chunkLength);
    for (const [index, piece] of this.#chunks.entries()) all.set(piece, index * chunkLength);
    const ascending = all.subarray(0, this.#length).sort();
    const at = (share: number): number => ascending[Math.ceil(share * this.#length) - 1] ?? 0;
    return { p50: at(0.5), p90: at(0.9), p99: at(0.99), max: at(1) };
  }
}
