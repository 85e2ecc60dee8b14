/** The revisions after the previous mark, up to `revision`, were written between the log times `sinceMs` and `timeMs`. */
export interface Mark {
  readonly revision: number;
  readonly sinceMs: number;
  readonly timeMs: number;
}

/** Bounds on how long ago a revision was written, in log time. */
export interface RevisionAge {
  readonly minMs: number;
  /** Infinity for a revision that precedes the first mark. */
  readonly maxMs: number;
}

const minMarkGapMs = 100;
/** Neighboring marks are merged once they span this fraction of their age. A year of writes leaves under 4,000 marks. */
const mergedShare = 1 / 128;

/**
 * Records when this node reached which revision, with a precision that falls with age. The replicated state has no
 * timestamps, so a node knows only upper bounds for the revisions that it has loaded from a snapshot.
 */
export class RevisionTimes {
  readonly #marks: Mark[] = [];
  /** The last time at which the store was seen at the last mark's revision. */
  #unchangedMs = -Infinity;

  /** In ascending order. */
  get marks(): readonly Mark[] {
    return this.#marks;
  }

  /** Called periodically with the store's current revision. */
  record(revision: number, timeMs: number): void {
    const last = this.#marks.at(-1);
    if (last !== undefined && revision <= last.revision) this.#unchangedMs = timeMs;
    else if (last === undefined || timeMs >= last.timeMs + minMarkGapMs) {
      this.#marks.push({ revision, sinceMs: this.#unchangedMs, timeMs });
      this.#unchangedMs = timeMs;
      this.#merge(timeMs);
    }
  }

  getAge(revision: number, nowMs: number): RevisionAge {
    const mark = this.#marks.find((each) => each.revision >= revision);
    const { sinceMs, timeMs } = mark ?? { sinceMs: this.#unchangedMs, timeMs: nowMs };
    return { minMs: Math.max(0, nowMs - timeMs), maxMs: Math.max(0, nowMs - sinceMs) };
  }

  #merge(nowMs: number): void {
    const marks = this.#marks;
    let length = 0;
    for (const mark of marks) {
      const sinceMs = length === 0 ? -Infinity : marks[length - 1]!.sinceMs;
      if (mark.timeMs - sinceMs > (nowMs - mark.timeMs) * mergedShare) marks[length++] = mark;
      else marks[length - 1] = { ...mark, sinceMs };
    }
    marks.length = length;
  }
}
