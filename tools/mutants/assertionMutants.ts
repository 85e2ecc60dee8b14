import type { Mutant } from "./mutant.js";

const layer = "store";

/** The store's assertions, and what follows when one fails. */
export const assertionMutants: readonly Mutant[] = [
  {
    name: "block owner unchecked",
    breaks: "a block that was freed and reused is served as the value of its old key",
    layer,
    file: "kvserver/mvcc/byteArena.ts",
    from: "this.getOwner(handle) === owner",
    to: "true",
  },
  {
    name: "store serves after a failed assertion",
    breaks: "a store that is known to be corrupt still serves reads and snapshots",
    layer,
    file: "lib/invariant.ts",
    from: "if (this.#failure !== null) throw this.#failure;",
    to: "",
    also: [
      {
        file: "lib/invariant.ts",
        from: "this.onFailure(error);",
        to: "this.onFailure(error); throw error;",
      },
    ],
  },
  {
    name: "failed assertion swallowed",
    breaks: "a node keeps running after an assertion has failed in a read or a snapshot",
    layer,
    file: "kvserver/state/stateRestore.ts",
    from: "machine.data.invariants.onFailure = onFailure;",
    to: "",
  },
  {
    name: "unknown operation dropped",
    breaks: "a node skips an operation that its newer peers apply",
    layer,
    file: "kvserver/state/kvStateMachine.ts",
    from: "writes.forEach(requireKnownKinds);",
    to: "",
  },
];
