import { expect, it } from "vitest";
import { deleteAll } from "../../clerk/deleteAll.js";
import { OperationKind, Outcome } from "../../proto/keyValue.js";
import { RpcStatus } from "../../rpc/api/status.js";
import { getFailure } from "./harness.js";
import { withStore } from "./fakeCluster.js";

it("a batched delete reports partial completion if a later batch fails", () =>
  withStore(async ({ clerk, model, nodes }) => {
    for (let key = 0; key < 5_001; key++) model.store.put(Buffer.from(`${key}`), Buffer.from("1"));
    model.store.commit();
    model.maxPage = 10_000;
    let deletions = 0;
    nodes[0]!.onRequest = (request) => {
      const isDeletion = request.write?.operations[0]?.kind === OperationKind.delete;
      if (isDeletion) deletions++;
      if (isDeletion && deletions === 1) request.replyKv({ outcome: Outcome.tooManyKeys });
      else if (deletions < 3) model.respond(request);
      else request.fail(RpcStatus.PERMISSION_DENIED, "permission was revoked");
    };
    const failure = await getFailure(deleteAll(clerk, { prefix: "" }));
    expect(failure).toMatchObject({ code: "PERMISSION_DENIED", mayHaveHappened: true });
    expect(failure.message).toContain("only partially deleted (5000 keys)");
    expect(model.store.size).toBe(1);
  }));
