/** A bundler or a dependency can bring a second copy of the package into a process. */

import { createRequire } from "node:module";
import { expect, test } from "vitest";
import { UnrecoverableError } from "../../clerk/recipes/index.js";
import * as embed from "../../embed/index.js";
import { HttpError } from "../../rpc/grpc/index.js";
import { RpcError, RpcStatus } from "../../rpc/index.js";
import { start } from "../rpc/http/support.js";
import { startProvider } from "../rpc/support.js";
import { requestHttp } from "../support/httpClient.js";

const ours = { ...embed, HttpError, RpcError, UnrecoverableError };
// The other copy is the last build.
const load = createRequire(import.meta.url);
const theirs: typeof ours = {
  ...load("mprpc-raft"),
  ...load("mprpc-raft/rpc"),
  ...load("mprpc-raft/grpc"),
  ...load("mprpc-raft/recipes"),
};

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
  "UnrecoverableError",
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

test("a handler's RpcError keeps its status", async () => {
  const { service, stub } = await startProvider();
  service.put = () => Promise.reject(new theirs.RpcError(RpcStatus.NOT_FOUND, "no such order"));
  await expect(stub.PutAppend({})).rejects.toMatchObject({
    code: "NOT_FOUND",
    message: "no such order",
  });
});

test("the error of the other copy's outgoing call is masked", async () => {
  const { service, stub } = await startProvider();
  const outgoing = new (load("mprpc-raft/rpc").MprpcController)();
  outgoing.setFailed("secret", RpcStatus.NOT_FOUND);
  service.put = () => Promise.reject(outgoing.error());
  await expect(stub.PutAppend({})).rejects.toMatchObject({ code: "INTERNAL" });
});

test("a page's HttpError keeps its status", async () => {
  const pages = { "/order": () => Promise.reject(new theirs.HttpError(410, "gone")) };
  const { url } = await start({}, { pages });
  const response = await requestHttp(`${url}/order`, { version: 1, method: "GET" });
  expect(response).toMatchObject({ status: 410, text: "gone\n" });
});
