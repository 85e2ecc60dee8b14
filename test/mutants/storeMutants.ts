import type { Mutant } from "./mutant.js";

const layer = "store";

/** The store with its history, and transactions. */
export const storeMutants: readonly Mutant[] = [
  {
    name: "floor differs between replicas",
    breaks: "a restored replica counts the history's bytes in another way, so it remembers more",
    layer,
    file: "kvserver/store/history.ts",
    from: "changeOverheadBytes + now.key.length + (before?.value.length ?? 0)",
    to: "changeOverheadBytes + now.key.length",
  },
  {
    name: "compare misses the entry before",
    breaks: "a transaction compares with the state before the last write",
    layer,
    file: "kvserver/state/transaction.ts",
    from: "this.#holdsFor(compare, data.newest(compare.key))",
    to: "this.#holdsFor(compare, data.at(compare.key, Math.max(data.floor, data.revision - 1)))",
  },
  {
    name: "deletion forgets the version",
    breaks: "a key that was deleted is missing at past revisions, too",
    layer,
    file: "kvserver/store/deletedKeys.ts",
    from: "this.#versions.createRevision(block) > this.#revision",
    to: "this.#versions.createRevision(block) > 0",
  },
  {
    name: "range includes its end",
    breaks: "a count or a deletion of a range takes one key too many",
    layer,
    file: "kvserver/store/rangeCursor.ts",
    from: "endOfKeys) ? null : end;",
    to: "endOfKeys) ? null : justAfter(end);",
  },
  {
    name: "history frees what a snapshot reads",
    breaks: "dropped versions are freed although an open capture has not read them yet",
    layer,
    file: "kvserver/store/history.ts",
    from: "Math.min(this.#first, this.#held, ",
    to: "Math.min(this.#first, ",
  },
  {
    name: "moved version is lost",
    breaks: "when the memory is compacted, newer versions still point to the old place",
    layer,
    file: "kvserver/store/history.ts",
    from: "if (event >= this.#first && now !== noBlock) this.#versions.setOlder(now, block);",
    to: "",
  },
  {
    name: "users lost in a snapshot",
    breaks: "a node that started from a snapshot lets everybody read and write everything",
    layer,
    file: "kvserver/state/stateRestore.ts",
    from: "access: (record) => machine.restoreAccess(record),",
    to: "access: () => {},",
  },
];
