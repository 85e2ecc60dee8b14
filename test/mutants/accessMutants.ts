import type { Mutant } from "./mutant.js";

const rights = "kvserver/access/requestRights.ts";
const clients = "kvserver/access/clients.ts";
const layer = "access";

/** Who a client is, and what it may do. */
export const accessMutants: readonly Mutant[] = [
  {
    name: "untrusted certificate",
    breaks: "a certificate that no trusted authority has signed names a user",
    layer,
    file: clients,
    from: "if (identity === undefined || !identity.authorized) return false;",
    to: "if (identity === undefined) return false;",
  },
  {
    name: "old login goes on",
    breaks: "who has logged in keeps its rights after its password was replaced",
    layer,
    file: clients,
    from: "equalBytes(secret.id, id)) === true ?",
    to: "secret.id.length > 0) === true ?",
  },
  {
    name: "branch without a check",
    breaks: "a client may do anything in the branch `otherwise` of a transaction",
    layer,
    file: rights,
    from: "deniedInOperations(otherwise, user, state)",
    to: "null",
  },
  {
    name: "compare without the right to read",
    breaks: "a client learns the value of any key by comparing it",
    layer,
    file: rights,
    from: "deniedInReads(compares, user) ??",
    to: "",
  },
  {
    name: "deletion without the right to read",
    breaks: "a client that may only write learns which keys there are by deleting them",
    layer,
    file: rights,
    from: 'return deniedInRange("write", operation, user) ?? deniedInRange("read", operation, user);',
    to: 'return deniedInRange("write", operation, user);',
  },
  {
    name: "lease of others",
    breaks: "a client may end a lease, and with it keys that it may not write",
    layer,
    file: rights,
    from: "if (!user[permission].includes({ key, end: noBytes }))",
    to: "if (key.length < 0)",
  },
  {
    name: "range allowed by its first key",
    breaks: "a client may read everything after a key that it may read",
    layer,
    file: "kvserver/access/keyRanges.ts",
    from: "return compareEnds(range.end, around.end) <= 0;",
    to: "return isBeforeEnd(range.key, around);",
  },
  {
    name: "watch outlives its right",
    breaks: "a watch goes on after its user has lost the right to read",
    layer,
    file: "kvserver/watch/watchHub.ts",
    from: "if (refusal !== null) watcher.fail(refusal.status, refusal.text);",
    to: "void refusal;",
  },
  {
    name: "new leader does not wait",
    breaks: "a new leader checks its first requests against users that it had long ago, or none",
    layer,
    file: "kvserver/service/newLeader.ts",
    from: "return this.#state.lastApplied >= this.#index;",
    to: "return this.#index >= 0;",
  },
  {
    name: "any password after the first",
    breaks: "once a user has logged in, every password is right",
    layer,
    file: "kvserver/access/passwords.ts",
    from: "JSON.stringify([user, password])",
    to: "user",
  },
  {
    name: "replaced leader passes a write on",
    breaks:
      "a write of a client of etcd reaches the next leader with rights that outdated users gave it",
    layer,
    file: "kvserver/etcd/etcdWrite.ts",
    from: "this.#term === 0 || (node",
    to: "this.#term >= 0 || (node",
  },
];
