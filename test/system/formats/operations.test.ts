import { expect, test } from "vitest";
import { knownVersion } from "../../../cluster/knownVersion.js";
import { operationFields, operationRules } from "../../../kvserver/state/log/operationRules.js";

/** The fields that each operation accepts, by cluster version. Never change an entry: add one. */
const acceptedFields: Record<number, Record<string, string>> = {
  2: {
    PUT: "key value lease ttl_ms keep_value keep_lease previous must_exist",
    APPEND: "key value",
    DELETE: "key end previous",
    ADD: "key ttl_ms number",
    READ: "read",
    GRANT: "lease ttl_ms",
    REVOKE: "lease must_exist",
    COMPACT: "number",
    TXN: "txn",
  },
  3: {
    PUT: "key value lease ttl_ms keep_value keep_lease previous must_exist",
    APPEND: "key value",
    DELETE: "key end previous",
    ADD: "key ttl_ms number",
    READ: "read",
    GRANT: "lease ttl_ms",
    REVOKE: "lease must_exist",
    COMPACT: "number",
    TXN: "txn",
    PUT_NEXT: "key value ttl_ms",
  },
};

const advice = `An older member would apply this operation without the new field, so the replicas would diverge.
1. Increase knownVersion in cluster/knownVersion.ts.
2. Reject the new field or operation until raft.clusterVersion has reached that version.
3. Add an entry for that version to acceptedFields, and leave the others unchanged.
See "Cluster versions" in docs/upgrading.md`;

test("the operations accept exactly the fields of this cluster version", () => {
  const actual = Object.values(operationRules).map(({ name, fields }) => {
    const accepted = Object.entries(operationFields).filter(([, bit]) => (fields & bit) !== 0);
    return [name, accepted.map(([field]) => field).join(" ")];
  });
  expect(Object.fromEntries(actual), `The operations have changed. ${advice}`).toEqual(
    acceptedFields[knownVersion],
  );
});
