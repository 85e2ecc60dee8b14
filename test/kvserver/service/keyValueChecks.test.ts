import { expect, test } from "vitest";
import { requestOf } from "../../../kvserver/op/entries.js";
import { checkVersion } from "../../../kvserver/service/keyValueChecks.js";
import { OperationKind } from "../../../proto/keyValue.js";
import { bytes, writeOf } from "../commands.js";

test.each(["operations", "otherwise"])(
  "an operation in `%s` is refused until all nodes know its kind",
  (branch) => {
    const forget = requestOf(writeOf({ [branch]: [{ kind: OperationKind.forget, number: 2 }] }));
    expect(checkVersion(forget, 5)).toBe(
      "there is no COMPACT until all nodes of the cluster have been updated",
    );
    expect(checkVersion(forget, 6)).toBeNull();
    const put = requestOf(writeOf({ [branch]: [{ kind: OperationKind.put, key: bytes("a") }] }));
    expect(checkVersion(put, 2)).toBeNull();
  },
);
