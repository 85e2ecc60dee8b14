import { expect, it } from "vitest";
import { ClusterMembers } from "../../clerk/clusterMembers.js";
import { Clerk, Election, Leadership, Lock, Namespace } from "../../clerk/index.js";
import { ItemStream } from "../../clerk/itemStream.js";
import { Transaction } from "../../clerk/transaction.js";
import { Watch } from "../../clerk/watch/watchEvents.js";
import { infallibleMethods, localMethods, methods } from "./methods.js";

it("the tables of methods.ts have every method", () => {
  const classes = [
    Clerk,
    Namespace,
    ClusterMembers,
    Transaction,
    Election,
    Leadership,
    Lock,
    ItemStream,
    Watch,
  ];
  const found = classes.flatMap(({ name, prototype }) =>
    Object.getOwnPropertyNames(prototype)
      .filter((method) => method !== "constructor" && !localMethods[name]?.includes(method))
      .map((method) => `${name}.${method}`),
  );
  expect(Object.keys({ ...methods, ...infallibleMethods }).sort()).toEqual(
    [...found, "Lease.revoke"].sort(),
  );
});
