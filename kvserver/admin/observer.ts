import { measureClock, toStatus, type NodeStatus, type ServerStatus } from "../../proto/status.js";
import { kvServerRpcMethods, raftKVRpcProctoc } from "../../proto/index.js";
import type { Raft } from "../../raft/raft.js";
import type { UnaryChannel } from "../../rpc/api/service.js";
import { MprpcController } from "../../rpc/mprpcController.js";
import type { KvServer } from "../kvServer.js";

export interface ObserverConfig {
  readonly raft: Raft;
  readonly kvServer: Pick<KvServer, "status">;
}

/** What all nodes have said of themselves at one moment. */
export interface Observation {
  readonly atMs: number;
  readonly nodes: readonly NodeStatus[];
}

const answerMsMax = 1_000;

/** The node that leads in the newest term. */
export function leaderOf(nodes: readonly NodeStatus[]): NodeStatus | undefined {
  return nodes
    .filter(({ status }) => status?.Role === "leader")
    .sort((a, b) => b.status!.Term - a.status!.Term)[0];
}

/** Asks this node and all others for their status. */
export async function observe(config: ObserverConfig): Promise<Observation> {
  const { raft } = config;
  const nodes = await Promise.all(
    raft.members.members.map(async ({ id, addresses }): Promise<NodeStatus> => {
      const address = addresses[0] ?? "";
      const problemOf = (problem: string): NodeStatus => ({ id, address, status: null, problem });
      const sentMs = Date.now();
      const toNodeStatus = (status: ServerStatus): NodeStatus => ({
        id,
        address,
        status,
        problem: null,
        ...measureClock(status, sentMs),
      });
      if (id === raft.id) return toNodeStatus(ownStatus(config));
      const channel = raft.channelTo(id);
      if (channel === undefined) return problemOf("this node is not connected to it");
      const { reply, problem } = await ask(channel);
      return reply === null ? problemOf(problem) : toNodeStatus(toStatus(reply));
    }),
  );
  return { atMs: Date.now(), nodes };
}

/** This node's status is encoded and decoded like that of the others, which fills in the missing fields. */
function ownStatus({ kvServer }: ObserverConfig): ServerStatus {
  const { StatusReply } = raftKVRpcProctoc;
  return toStatus(StatusReply.decode(StatusReply.encode(kvServer.status).finish()));
}

function ask(
  channel: UnaryChannel,
): Promise<{ reply: raftKVRpcProctoc.StatusReply | null; problem: string }> {
  const controller = new MprpcController({ timeoutMs: answerMsMax });
  return new Promise((resolve) =>
    channel.callMethod(kvServerRpcMethods.Status, controller, {}, (reply) =>
      resolve({ reply, problem: controller.errorText() }),
    ),
  );
}
