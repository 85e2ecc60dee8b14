import { describe, expect, test, vi } from "vitest";
import { silentLogger } from "../../../lib/logger.js";
import { CppNodeAddresses } from "../../../raft/cpp/cppNodeAddresses.js";
import { CppRaftService } from "../../../raft/cpp/cppRaftService.js";
import type { Raft } from "../../../raft/raft.js";
import { raftService } from "../../../raft/raftRpcUtil/raftMethods.js";
import { RaftService } from "../../../raft/raftRpcUtil/raftService.js";
import { MprpcController, type CallOrigin } from "../../../rpc/mprpcController.js";
import { RpcStatus } from "../../../rpc/status.js";
import { createNodeIdentity } from "../../support/nodeIdentity.js";
import { appendEntries } from "../core/harness.js";

/** Requests that claim to be from node 2. None may reach `Raft`, which would throw in these tests. */
const requests = {
  AppendEntries: appendEntries({ term: 1, from: 2 }),
  RequestVote: { Term: 1, CandidateId: 2 },
  InstallSnapshot: { Term: 1, LeaderId: 2, Chunked: true },
  TimeoutNow: { Term: 1, LeaderId: 2 },
  ReadIndex: { NodeId: 2 },
};
const raft = { isRunning: true } as unknown as Raft;
const service = new RaftService(raft);
const addresses = await CppNodeAddresses.of([0, 1, 2].map((id) => ({ host: `10.0.0.${id}` })));

/** Creates a connection from `host`, authenticated as node `member` if given. */
function connection(protocolVersion: 1 | 2, host: string, member?: number): CallOrigin {
  const principal = member === undefined ? undefined : createNodeIdentity(member);
  return { protocolVersion, peer: `${host}:40000`, principal };
}

function send(to: RaftService, name: string, request: object, origin: CallOrigin): RpcStatus {
  const controller = new MprpcController();
  controller.origin = origin;
  const method = raftService.methods.find((each) => each.name === name)!;
  to.callMethod(method, controller, request, () => {});
  return controller.status;
}

describe.each(Object.entries(requests))("%s", (name, request) => {
  const cppService = new CppRaftService(raft, silentLogger, addresses);
  const statusAt = (to: RaftService, origin: CallOrigin) => send(to, name, request, origin);

  test("is rejected from another node or an unauthenticated client", () => {
    expect(statusAt(service, connection(2, "10.0.0.1", 1))).toBe(RpcStatus.PERMISSION_DENIED);
    expect(statusAt(service, connection(2, "10.0.0.2"))).toBe(RpcStatus.UNAUTHENTICATED);
  });

  test("is rejected over protocol v1 in a cluster without C++ nodes", () => {
    expect(statusAt(service, connection(1, "10.0.0.2"))).toBe(RpcStatus.UNAUTHENTICATED);
  });

  test("is rejected in a mixed cluster from an unlisted address or another node's address", () => {
    expect(statusAt(cppService, connection(1, "10.0.0.9"))).toBe(RpcStatus.UNAUTHENTICATED);
    expect(statusAt(cppService, connection(1, "10.0.0.1"))).toBe(RpcStatus.UNAUTHENTICATED);
  });

  test("requires authentication over protocol v2 in a mixed cluster, even from the listed address", () => {
    expect(statusAt(cppService, connection(2, "10.0.0.2"))).toBe(RpcStatus.UNAUTHENTICATED);
  });
});

test("a request from a C++ node is accepted from its address in the config file", () => {
  const timeoutNow = vi.fn<Raft["timeoutNow"]>();
  const running = { isRunning: true, timeoutNow } as unknown as Raft;
  const cppService = new CppRaftService(running, silentLogger, addresses);
  send(cppService, "TimeoutNow", requests.TimeoutNow, connection(1, "10.0.0.2"));
  expect(timeoutNow).toHaveBeenCalledOnce();
});

test("the log names the source of a rejected C++ request, the configured address and the setting", () => {
  const lines: unknown[] = [];
  const log = { ...silentLogger, error: (_: object, text: string) => lines.push(text) };
  const cppService = new CppRaftService(raft, log, addresses);
  send(cppService, "RequestVote", requests.RequestVote, connection(1, "10.0.0.9"));
  expect(lines).toEqual([
    expect.stringMatching(/10\.0\.0\.9 .* node 2.* 10\.0\.0\.2.*cppSourceAddresses=10\.0\.0\.9$/),
  ]);
});
