/** A bundler or a dependency can bring a second copy of the package into a process. */

import { expect, test, vi } from "vitest";
import { kvServerRpc_Stub } from "../support/kvServerRpc.js";
import { openChannel, startProvider } from "../rpc/support.js";

async function loadPackage() {
  return {
    ...(await import("../../embed/index.js")),
    ...(await import("../../rpc/index.js")),
    ...(await import("../../rpc/grpc/index.js")),
  };
}

const ours = await loadPackage();
vi.resetModules();
const theirs = await loadPackage();

const names = [
  "ClerkError",
  "CommandRejectedError",
  "ConfigError",
  "HttpError",
  "RemovedError",
  "RpcError",
  "SplitBrainError",
  "StateDivergedError",
  "StorageError",
] as const;

test.each(names)("the other copy's %s matches that class, and no other", (name) => {
  expect(theirs[name]).not.toBe(ours[name]);
  const error: unknown = Object.create(theirs[name].prototype);
  expect(names.filter((each) => error instanceof ours[each])).toEqual([name]);
});

test("other values do not match, even with the same name", () => {
  const namesake = Object.assign(new Error("no"), { name: "RpcError" });
  const values: unknown[] = [namesake, null, undefined, "RpcError", Object.create(null)];
  expect(values.filter((value) => value instanceof ours.RpcError)).toEqual([]);
});

test("a subclass matches only its own instances", () => {
  class NoFunds extends theirs.CommandRejectedError {}
  expect(new NoFunds()).toBeInstanceOf(NoFunds);
  expect(new NoFunds()).toBeInstanceOf(ours.CommandRejectedError);
  expect(new theirs.CommandRejectedError()).not.toBeInstanceOf(NoFunds);
});
