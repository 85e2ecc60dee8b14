import type {
  InstallSnapshot,
  RaftCore,
  Reply,
  SnapshotMeta,
  SnapshotTransfer,
} from "../../../raft/core/index.js";
import { getSnapshotMeta } from "../../../raft/driver/snapshotReceiver.js";
import type { DurableState, SnapshotImage } from "../durableState.js";
import type { ChainMachine } from "./chainMachine.js";
import type { CoreTuning } from "./coreTuning.js";
import type { SimDisk } from "./simDisk.js";
import type { Served, SimRpc } from "./simRpc.js";

/** The subset of `CoreNode` that `CoreSnapshots` uses. */
export interface SnapshotNode {
  readonly id: number;
  readonly core: RaftCore | null;
  readonly durable: DurableState;
  readonly disk: SimDisk;
  event(what: string, ...values: number[]): void;
  input(what: string, apply: (core: RaftCore) => void): Served;
  bindToIncarnation(task: () => void): () => void;
  awaitReply(request: InstallSnapshot, respond: (reply: Reply) => void): number;
  serveChunk(...chunk: Parameters<CoreSnapshots["serveChunk"]>): Served;
}

interface SnapshotContext {
  readonly kind: { readonly rpc: SimRpc };
  readonly tuning: CoreTuning;
  readonly node: (id: number) => SnapshotNode | undefined;
}

/** An outgoing snapshot transfer. */
interface Transfer {
  readonly to: number;
  readonly term: number;
  readonly image: SnapshotImage;
  /** The core that started the transfer. A node restart aborts the transfer. */
  readonly core: RaftCore;
}

/** Number of attempts to send a chunk before the transfer fails. */
const maxChunkAttempts = 3;

/** Creates, sends and receives snapshots for one incarnation of a node. */
export class CoreSnapshots {
  readonly #node: SnapshotNode;
  readonly #context: SnapshotContext;
  #newestIndex: number;
  #isTaking = false;
  #received: SnapshotImage | null = null;
  /** Snapshot transfers in progress, keyed by follower ID and term. */
  readonly #inFlight = new Set<string>();

  constructor(node: SnapshotNode, context: SnapshotContext, newestIndex: number) {
    this.#node = node;
    this.#context = context;
    this.#newestIndex = newestIndex;
  }

  /** Takes a snapshot if enough entries were applied since the last one, and compacts the log. */
  applied(machine: ChainMachine): void {
    const { snapshotEntries, trailingEntries } = this.#context.tuning.node;
    if (this.#isTaking || machine.index - this.#newestIndex < snapshotEntries) return;
    const { index } = machine;
    const image = { ...machine.snapshot(), meta: this.#node.core!.log.metaAt(index)! };
    const through = Math.max(0, index - trailingEntries);
    this.#isTaking = true;
    this.#whenWritten(image, (core) => {
      this.#isTaking = false;
      this.#newestIndex = Math.max(this.#newestIndex, index);
      core.compact(through);
      this.#node.disk.append({ compactThrough: through }, () => {});
    });
  }

  /** Returns the received snapshot that ends at `meta`. */
  take(meta: SnapshotMeta): SnapshotImage {
    const image = this.#received;
    if (image === null || image.meta.index !== meta.index)
      throw new Error(
        `node ${this.#node.id} installs a snapshot at ${meta.index} that it never received`,
      );
    this.#newestIndex = Math.max(this.#newestIndex, meta.index);
    return image;
  }

  send({ to, term }: SnapshotTransfer): void {
    const { core, durable } = this.#node;
    const image = durable.snapshot;
    if (core === null || image === null)
      throw new Error(`node ${this.#node.id} has no snapshot to send`);
    const name = `${to}/${term}`;
    if (this.#inFlight.has(name)) throw new Error(`concurrent snapshot transfers to ${name}`);
    this.#inFlight.add(name);
    this.#node.event("send snapshot", to, image.meta.index);
    this.#sendChunk({ to, term, image, core }, 1, 1);
  }

  #sendChunk(transfer: Transfer, chunk: number, attempt: number): void {
    const { to, term, image, core } = transfer;
    if (this.#node.core !== core || core.term !== term || core.role !== "leader") return;
    const isLast = chunk >= this.#context.tuning.node.snapshotChunks;
    const request = createChunk(image, term, this.#node.id, isLast);
    this.#context.kind.rpc.call<Reply>({
      from: this.#node.id,
      to,
      allowsDuplicates: false,
      serve: (respond) =>
        this.#context.node(to)?.serveChunk(request, isLast ? image : null, respond) ?? "down",
      done: (reply) => {
        if (this.#node.core !== core) return;
        if (reply !== null) this.#chunkSent(transfer, chunk, isLast, reply);
        else if (attempt >= maxChunkAttempts) this.#ended(transfer, false);
        else this.#sendChunk(transfer, chunk, attempt + 1);
      },
    });
  }

  #chunkSent(transfer: Transfer, chunk: number, isLast: boolean, reply: Reply): void {
    const { to, term } = transfer;
    this.#node.input("chunk sent", (core) => core.snapshotProgressed(to, term, reply.term));
    if (isLast) this.#ended(transfer, reply.type === "InstallSnapshotReply" && reply.accepted);
    else this.#sendChunk(transfer, chunk + 1, 1);
  }

  #ended({ to, term, image }: Transfer, isInstalled: boolean): void {
    this.#node.input("snapshot sent", (core) => {
      this.#inFlight.delete(`${to}/${term}`);
      core.snapshotSent(to, term, image.meta, isInstalled);
    });
  }

  /** @param whole the complete snapshot, delivered with the last chunk. */
  serveChunk(
    request: InstallSnapshot,
    whole: SnapshotImage | null,
    respond: (reply: Reply) => void,
  ): Served {
    const { term, from } = request;
    return this.#node.input("chunk", (core) => {
      const isCurrent = core.snapshotChunk(term, from, getSnapshotMeta(request));
      const token = this.#node.awaitReply(request, respond);
      if (whole === null || !isCurrent) core.replyToSnapshotChunk(false, 0, token);
      else this.#whenWritten(whole, (later) => this.#install(later, request, whole, token));
    });
  }

  #install(
    core: RaftCore,
    { term, from }: InstallSnapshot,
    image: SnapshotImage,
    token: number,
  ): void {
    const isCurrent = core.term <= term;
    // Keep the image only if the core accepts it, so that a stale duplicate cannot replace a newer snapshot.
    if (core.snapshotReceived(term, from, image.meta)) this.#received = image;
    core.replyToSnapshotChunk(isCurrent, 0, token);
  }

  #whenWritten(image: SnapshotImage, task: (core: RaftCore) => void): void {
    const node = this.#node;
    node.disk.writeSnapshot(
      image,
      node.bindToIncarnation(() => node.input("snapshot written", task)),
    );
  }
}

function createChunk(
  { meta }: SnapshotImage,
  term: number,
  from: number,
  done: boolean,
): InstallSnapshot {
  return {
    type: "InstallSnapshot",
    term,
    from,
    lastIncludedIndex: meta.index,
    lastIncludedTerm: meta.term,
    ...(meta.clusterVersion && { clusterVersion: meta.clusterVersion }),
    offset: 0,
    totalSize: 0,
    done,
    data: new Uint8Array(0),
  };
}
