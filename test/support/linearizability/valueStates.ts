/**
 * The values of a key, up to what gets can distinguish. If a value is not a prefix of any get's output, no get can
 * observe it, even after appends, so all such values collapse into the state `lost`. Every other state is a range of
 * the sorted outputs plus a length, which allows exact comparison without storing the value.
 */
export const missing = 0;
export const lost = 1;

const bytesPerState = 120;
const bytesPerTransition = 50;

export class ValueStates {
  readonly #outputs: readonly Buffer[];
  readonly #puts: readonly Buffer[];
  readonly #appends: readonly Buffer[];
  /** The half-open index range of the sorted outputs that have the state as a prefix. */
  readonly #lows: number[];
  readonly #highs: number[];
  readonly #lengths: number[];
  readonly #byRange = new Map<number, number>();
  readonly #appended = new Map<number, number>();

  /** All three arrays are sorted and deduplicated; a value's "rank" is its index in its array. */
  constructor(outputs: readonly Buffer[], puts: readonly Buffer[], appends: readonly Buffer[]) {
    this.#outputs = outputs;
    this.#puts = puts;
    this.#appends = appends;
    this.#lows = [0, 0];
    this.#highs = [outputs.length, 0];
    this.#lengths = [0, 0];
  }

  /** Estimated memory use. */
  get memoryBytes(): number {
    return this.#lows.length * bytesPerState + this.#appended.size * bytesPerTransition;
  }

  lengthOf(state: number): number {
    return this.#lengths[state]!;
  }

  isOutput(state: number, output: number): boolean {
    // An output that equals the state sorts before all longer ones.
    return (
      state > lost &&
      this.#lows[state] === output &&
      this.#lengths[state] === this.#outputs[output]!.length
    );
  }

  /** Returns whether the state equals `output` or can become it through appends. */
  isPrefixOf(state: number, output: number): boolean {
    return this.#lows[state]! <= output && output < this.#highs[state]!;
  }

  afterPut(put: number): number {
    return this.#extend(missing, this.#puts[put]!);
  }

  afterAppend(state: number, append: number): number {
    if (state === lost) return lost;
    const key = state * this.#appends.length + append;
    let after = this.#appended.get(key);
    if (after === undefined) {
      after = this.#extend(state, this.#appends[append]!);
      this.#appended.set(key, after);
    }
    return after;
  }

  #extend(state: number, value: Buffer): number {
    const offset = this.#lengths[state]!;
    const range = [this.#lows[state]!, this.#highs[state]!] as const;
    const low = this.#bound(range, offset, value, 0);
    const high = this.#bound([low, range[1]], offset, value, 1);
    return low < high ? this.#intern(low, high, offset + value.length) : lost;
  }

  /**
   * Binary-searches the range for the first output whose bytes at `offset`, compared with `value`, yield `least` or
   * more.
   */
  #bound(
    [from, to]: readonly [number, number],
    offset: number,
    value: Buffer,
    least: 0 | 1,
  ): number {
    let low = from;
    let high = to;
    while (low < high) {
      const middle = (low + high) >>> 1;
      const output = this.#outputs[middle]!;
      const end = Math.min(offset + value.length, output.length);
      if (output.compare(value, 0, value.length, offset, end) < least) low = middle + 1;
      else high = middle;
    }
    return low;
  }

  #intern(low: number, high: number, length: number): number {
    const key = length * this.#outputs.length + low;
    let state = this.#byRange.get(key);
    if (state === undefined) {
      state = this.#lows.push(low) - 1;
      this.#highs.push(high);
      this.#lengths.push(length);
      this.#byRange.set(key, state);
    }
    return state;
  }
}
