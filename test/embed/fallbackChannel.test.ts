import { expect, test, vi } from "vitest";
import type { ServerChannel } from "../../clerk/raftServerRpcUtil.js";
import { FallbackChannel } from "../../embed/fallbackChannel.js";
import { LocalRoute } from "../../embed/localClerk.js";
import { mprpc } from "../../proto/index.js";
import { Outcome } from "../../proto/keyValue.js";
import { readMethod } from "../../proto/keyValueCodecs.js";
import type { ChannelCredentials, ManagedConnection } from "../../rpc/authentication.js";
import { MprpcController } from "../../rpc/mprpcController.js";
import { RpcStatus } from "../../rpc/status.js";
import { VirtualEnvironment } from "../support/virtualClock.js";

const { Member } = mprpc.cluster.v1;
const listMembers = (...addresses: string[]) =>
  addresses.map((address, id) => Member.create({ id, addresses: [address] }));
const ownState = { cluster_id: "ours", id: 0, address: "a:1", members: { 0: "a:1", 1: "b:1" } };
const leaderList = {
  cluster_id: "ours",
  reported_by: 1,
  leader: 1,
  members: listMembers("a:1", "b:1"),
};

/** The local node gives every call the same response. */
function setUp(localResponse: object | RpcStatus, list: object = {}, prepare = () => true) {
  const environment = new VirtualEnvironment(1);
  const createChannel = (response: object | RpcStatus): ServerChannel => ({
    protocolVersion: 2,
    onConnected() {},
    close() {},
    callStream: () => ({ grant() {} }),
    callMethod(_method, controller, _request, done) {
      if (typeof response === "number") controller.setFailed("failed", response);
      environment.setTimer(1, () => done(controller.failed() ? null : (response as never)));
    },
  });
  const route = new LocalRoute("data");
  const report = (state: object): void =>
    route.followMembership(mprpc.embedded.v1.NodeState.create({ ...ownState, ...state }));
  const counts = { connections: 0, logins: 0 };
  const connect = (_: unknown, credentials: ChannelCredentials): ServerChannel => {
    const peer = createChannel({ ...leaderList, ...list });
    counts.connections++;
    credentials.authenticate(peer as unknown as ManagedConnection).catch(() => {});
    return peer;
  };
  const channel = new FallbackChannel({
    local: createChannel(localResponse),
    route,
    prepare,
    connect,
    credentials: { authenticate: async () => void counts.logins++ },
    endpoint: { abandon() {}, bytesInFlight: 0 },
    environment,
  });
  /** Makes calls for a second, and returns where they go then. */
  const call = async (): Promise<string> => {
    for (let count = 0; count < 50; count++) {
      channel.callMethod(readMethod, new MprpcController(), {}, () => {});
      await environment.advance(20);
    }
    return channel.leaderAddress ?? "local";
  };
  report({});
  return { call, report, counts };
}

test.each([
  ["is unavailable", RpcStatus.UNAVAILABLE],
  ["redirects, because it is loading", { outcome: Outcome.wrongLeader }],
])("calls move to the leader if the local node %s", async (_, response) => {
  const { call, counts } = setUp(response);
  expect(await call()).toBe("b:1");
  expect(counts).toEqual({ connections: 1, logins: 1 });
});

test.each([
  ["serves", { outcome: Outcome.ok }],
  ["is overloaded", RpcStatus.RESOURCE_EXHAUSTED],
  ["denies the permission", RpcStatus.PERMISSION_DENIED],
  ["rejects the login", RpcStatus.UNAUTHENTICATED],
])("no connection is opened if the local node %s", async (_, response) => {
  const { call, counts } = setUp(response);
  await call();
  expect(counts.connections).toBe(0);
});

test.each([
  ["belongs to another cluster", { cluster_id: "restored" }],
  ["knows this member at another address", { members: listMembers("original:1", "b:1") }],
  ["has removed this member", { members: leaderList.members.slice(1) }],
])("a leader that %s gets neither a call nor a password", async (_, list) => {
  const { call, counts } = setUp(RpcStatus.UNAVAILABLE, list);
  expect(await call()).toBe("local");
  expect(counts).toEqual({ connections: 1, logins: 0 });
});

test("connections are prepared while the local node serves, and calls move only once they are ready", async () => {
  const prepare = vi.fn<() => boolean>(() => false);
  await setUp({ outcome: Outcome.ok }, {}, prepare).call();
  expect(prepare).toHaveBeenCalled();

  const { call, counts } = setUp(RpcStatus.UNAVAILABLE, {}, prepare);
  expect([await call(), counts.connections]).toEqual(["local", 0]);
  prepare.mockReturnValue(true);
  expect(await call()).toBe("b:1");
});

test("calls don't move to a follower", async () => {
  expect(await setUp(RpcStatus.UNAVAILABLE, { leader: 2 }).call()).toBe("local");
});

test("calls stay at a node that reports a split brain, also while it restarts", async () => {
  const { call, report } = setUp(RpcStatus.UNAVAILABLE);
  expect(await call()).toBe("b:1");
  report({ split_brain: "a copy" });
  expect(await call()).toBe("local");
  report({ cluster_id: "" });
  expect(await call()).toBe("local");
  report({});
  expect(await call()).toBe("b:1");
});
