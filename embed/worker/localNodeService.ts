import { randomUUID } from "node:crypto";
import { EventEmitter, once } from "node:events";
import type { Applicant } from "../../cluster/node/applicant.js";
import type { ClusterNode } from "../../cluster/node/clusterNode.js";
import { getErrorMessage } from "../../lib/errors.js";
import { getShortage, watchShortage } from "../../lib/shortage.js";
import { performance, sleep } from "../../lib/timers.js";
import { LocalNode, MaintenanceMethods, mprpc } from "../../proto/index.js";
import { MprpcController } from "../../rpc/mprpcController.js";
import { getReason } from "../../rpc/status.js";
import { callUnary } from "../../rpc/stub.js";
import type { WorkerOptions } from "../options.js";
import { localProtocolVersion } from "../ownerFile.js";
import { minTurnMs } from "../turn.js";
import { encodeError } from "../workerData.js";

type NodeState = mprpc.embedded.v1.NodeState.$Properties;
type MemberStatusRequest = mprpc.embedded.v1.MemberStatusRequest;

const splitBrainPollMs = 100;

/** Both are undefined while the node starts or restarts. */
interface Phase {
  readonly applicant: Applicant | undefined;
  readonly node: ClusterNode | undefined;
}

/** Implements the `LocalNode` service: see proto/embedded.proto. */
export class LocalNodeService extends LocalNode {
  readonly proof: string = randomUUID();
  storeId = "";
  dataLoss: Error | undefined;
  readonly #phase: Phase;
  readonly #secrets: string[];
  readonly #identity: NodeState;
  readonly #events = new EventEmitter().setMaxListeners(0);
  #changeCount = 0;
  #splitBrainCount = 0;
  /** Undefined unless the node is open. */
  #openedAt: number | undefined;
  #awaitsPeer = true;
  #mustGiveWay = false;

  constructor(phase: Phase, application: string, { network, secret = [] }: WorkerOptions) {
    super();
    const address = network?.address ?? "";
    this.#secrets = [secret].flat();
    this.#phase = phase;
    this.#identity = {
      protocol_version: localProtocolVersion,
      proof: this.proof,
      application,
      address,
    };
    watchShortage(() => this.onChange());
  }

  setOpen(isOpen: boolean): void {
    this.#openedAt = isOpen ? performance.now() : undefined;
    this.onChange();
  }

  onPeerConnected(): void {
    if (!this.#awaitsPeer) return;
    this.#awaitsPeer = false;
    this.onChange();
  }

  onSplitBrain(): void {
    this.#splitBrainCount++;
    this.onChange();
  }

  onChange(): void {
    // Once cleared, `#awaitsPeer` stays false. Otherwise, the owner of a long-running single node would give way to
    // another process as soon as a second member is added.
    if (this.#isSoleMember) this.#awaitsPeer = false;
    this.#changeCount++;
    this.#events.emit("change");
  }

  override Describe(): NodeState {
    const { raft, server } = this.#node ?? {};
    const members = raft?.members.members.map(
      ({ id, addresses }) => [id, addresses[0] ?? ""] as const,
    );
    const ownId = raft?.id ?? this.#phase.applicant?.status.nodeId ?? -1;
    return {
      ...this.#identity,
      is_open: this.#openedAt !== undefined,
      shortage: getShortage() ?? "",
      store_id: this.storeId,
      data_loss: encodeError(this.dataLoss),
      commit_index: raft?.consensus.log.commitHint?.index ?? 0,
      id: raft?.id ?? -1,
      leader: raft?.leaderId ?? null,
      cluster_id: raft?.members.clusterId ?? "",
      members: { [ownId]: "", ...Object.fromEntries(members ?? []) },
      split_brain: server?.status.splitBrain ?? "",
      split_brain_count: this.#splitBrainCount,
      awaits_peer: this.#awaitsPeer,
      must_give_way: this.#mustGiveWay,
    };
  }

  override async *Watch(
    _: object,
    { abortSignal: signal }: MprpcController,
  ): AsyncGenerator<NodeState> {
    while (!signal.aborted) {
      const sentCount = this.#changeCount;
      const state = this.Describe();
      yield state;
      if (this.#changeCount !== sentCount) continue;
      // No event marks the expiry of a split brain's evidence.
      if (state.split_brain) await sleep(splitBrainPollMs, signal);
      else await once(this.#events, "change", { signal });
    }
  }

  override RequestTurn() {
    const openMs = this.#openedAt === undefined ? 0 : performance.now() - this.#openedAt;
    if (this.#awaitsPeer && !this.#isSoleMember && openMs >= minTurnMs) {
      this.#mustGiveWay = true;
      this.onChange();
    }
    return {};
  }

  override GetSecret() {
    return { secrets: this.#secrets };
  }

  override async CheckReady() {
    return { is_ready: (await this.#node?.readiness.findProblem()) === null };
  }

  override async Metrics() {
    const families = (await this.#node?.getMetrics())?.split(/^(?=# HELP )/m) ?? [];
    // The metrics of the process would collide with the application's own.
    return { text: families.filter((it) => it.startsWith("# HELP mprpc_")).join("") };
  }

  override async MemberStatus(request: MemberStatusRequest) {
    try {
      return { status: await this.#fetchStatus(request) };
    } catch (error) {
      return { problem: getErrorMessage(error).toWellFormed(), reason: getReason(error) ?? "" };
    }
  }

  get #isSoleMember(): boolean {
    return this.#node?.raft.members.members.length === 1;
  }

  get #node(): ClusterNode | undefined {
    const { node } = this.#phase;
    return node?.raft.isRunning === true ? node : undefined;
  }

  async #fetchStatus({
    id,
    probe,
    timeout_ms,
  }: MemberStatusRequest): Promise<mprpc.maintenance.v1.StatusReply.$Properties> {
    if (this.#phase.applicant !== undefined) return this.#phase.applicant.status;
    if (this.#node === undefined) throw new Error("the node is restarting");
    const { raft, server } = this.#node;
    const request = mprpc.maintenance.v1.StatusRequest.create({ probePeers: probe });
    if (id !== raft.id) {
      const channel = raft.channelTo(id);
      if (channel === undefined) throw new Error(`not connected to node ${id}`);
      return callUnary(channel, MaintenanceMethods.Status, request, { timeoutMs: timeout_ms });
    }
    const controller = new MprpcController();
    controller.origin = { protocolVersion: 2, peer: "", principal: { privileged: true } };
    return server.maintenance.Status(request, controller);
  }
}
