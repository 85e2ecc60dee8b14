import { canceledError, toPromise } from "../../cluster/requestError.js";
import { equalBytes, noBytes, toLatin1 } from "../../lib/bytes.js";
import { KvMaintenanceMethods } from "../../proto/index.js";
import { probeTimeoutMs } from "../../proto/limits.js";
import { nativeVersion } from "../../raft/core/clusterVersions.js";
import { MprpcController, type CallOrigin } from "../../rpc/mprpcController.js";
import { SessionAction } from "../state/log/entries.js";
import type { ReplicatedStore } from "../requests/replicatedStore.js";
import type { ServiceParts } from "../requests/serviceParts.js";
import type { Op } from "./boostOp.js";
import { findIncarnations, incarnationName } from "./incarnations.js";

export interface V1SessionsConfig extends Pick<
  ServiceParts,
  "raft" | "environment" | "state" | "access"
> {
  readonly store: Pick<ReplicatedStore, "changeSession">;
}

/** The session that a connection holds. */
interface Binding {
  readonly clientId: Uint8Array;
  /** The session name used in log entries. */
  readonly name: Uint8Array;
}

/**
 * Assigns sessions to this node's protocol v1 connections.
 *
 * All C++ clerks share one ClientId and number their requests from 1. A clerk has one request in flight. It sends it to
 * the node that last replied OK, and after a failure retries it verbatim at the next node. A write that follows an OK on
 * the same connection is therefore new. Any other write may be a retry:
 *
 *     log a fence, after which earlier attempts have been applied or never will be
 *     does the write match the last request of a session that no node holds?
 *        ├── yes   It is a retry: the connection resumes that session.
 *        └── no    It is new: the connection uses its own session, which is created if necessary.
 *
 * A connection holds its session until a write fails or the connection closes. If it closes cleanly with no request in
 * flight, the client has exited, and the session is closed. A node that does not respond is assumed to hold none.
 *
 * The session name replaces the ClientId in the log, so C++ followers can also distinguish the clients.
 */
export class V1Sessions {
  readonly #config: V1SessionsConfig;
  /** Makes this process's session names unique. Chosen on first use. */
  #server: number | null = null;
  #count = 0;
  readonly #bindings = new WeakMap<CallOrigin, Binding>();
  /** For each connection to which its client sends new requests first: the term in which that was established. */
  readonly #homeTerms = new WeakMap<CallOrigin, number>();
  /** Names of the sessions that are bound to connections, or are being closed. */
  readonly #held = new Set<string>();

  constructor(config: V1SessionsConfig) {
    this.#config = config;
  }

  /** Whether followers serve protocol v1 clients too. Until then, the other members may be C++ nodes. */
  get isNative(): boolean {
    return this.#config.raft.clusterVersion >= nativeVersion;
  }

  holds(name: Uint8Array): boolean {
    return this.#held.has(toLatin1(name));
  }

  /** Returns the session for a write that is known to be new. Otherwise returns null, and `identify` must decide. */
  assign({ clientId }: Op, origin: CallOrigin): Uint8Array | null {
    const isNew = this.#homeTerms.get(origin) === this.#config.raft.term;
    return isNew ? this.#bind(origin, clientId) : null;
  }

  /**
   * Returns the session for a write that may be a retry, or null if a C++ leader has already logged the write.
   * @param onAsking called before other nodes are asked, which can take `probeTimeoutMs`.
   * @throws RequestError
   */
  async identify(
    op: Op,
    controller: MprpcController,
    onAsking: () => void,
  ): Promise<Uint8Array | null> {
    const { state, access } = this.#config;
    const { origin } = controller;
    const findMatches = async (): Promise<Uint8Array[]> => {
      await this.#change(SessionAction.fence, noBytes, controller);
      // The state is empty while a snapshot is being installed.
      if (state.lastApplied === 0) return findMatches();
      const owner = access.getUser(controller).sessionOwner;
      return findIncarnations(state.machine.sessions, op, owner);
    };
    const matches = await findMatches();
    if (state.machine.cppLeaderOps.isRetry(op)) return null;
    const own = this.#bindings.get(origin)?.name ?? noBytes;
    let released = includes(matches, own) ? [] : matches.filter((name) => !this.holds(name));
    if (released.length > 0 && this.isNative) {
      onAsking();
      released = await this.#excludeHeldByPeers(released);
      // A peer also stops holding a session when it has applied its closing, which this node may not have yet.
      const open = released.length > 0 ? await findMatches() : [];
      released = released.filter((name) => includes(open, name));
    }
    // The session of a client that has left would never be released.
    if (controller.isCanceled()) throw canceledError;
    return this.#bind(
      origin,
      op.clientId,
      released.find((name) => !this.holds(name)),
    );
  }

  /** Records that the client will send its next request to this connection. */
  succeeded(origin: CallOrigin): void {
    this.#homeTerms.set(origin, this.#config.raft.term);
  }

  /** Records that the client will retry elsewhere, where it may need its session. */
  failed(origin: CallOrigin, isWrite: boolean): void {
    this.#homeTerms.delete(origin);
    if (isWrite) this.#unbind(origin, false);
  }

  /** Resolves as soon as no name is left, or when all peers have responded or timed out. */
  #excludeHeldByPeers(names: Uint8Array[]): Promise<Uint8Array[]> {
    const { raft } = this.#config;
    const channels = raft.members.members.flatMap(({ id }) => raft.channelTo(id) ?? []);
    let left = names;
    let pending = channels.length;
    return new Promise((resolve) => {
      if (pending === 0) resolve(left);
      for (const channel of channels) {
        const controller = new MprpcController({ timeoutMs: probeTimeoutMs });
        channel.callMethod(
          KvMaintenanceMethods.FindHeldSessions,
          controller,
          { names },
          (reply) => {
            left = left.filter((name) => !includes(reply?.names ?? [], name));
            if (--pending === 0 || left.length === 0) resolve(left);
          },
        );
      }
    });
  }

  #bind(origin: CallOrigin, clientId: Uint8Array, resumed?: Uint8Array): Uint8Array {
    const bound = this.#bindings.get(origin);
    if (bound !== undefined && resumed === undefined && equalBytes(bound.clientId, clientId))
      return bound.name;
    this.#unbind(origin, true);
    this.#server ??= Math.floor(this.#config.environment.random() * Number.MAX_SAFE_INTEGER);
    const name = Uint8Array.from(resumed ?? incarnationName(clientId, this.#server, ++this.#count));
    this.#bindings.set(origin, { clientId: name.subarray(0, clientId.length), name });
    this.#held.add(toLatin1(name));
    origin.onClosed = (finished) => this.#unbind(origin, finished);
    return name;
  }

  /** @param closes whether the client is done with the session. If closing it fails, it expires later. */
  #unbind(origin: CallOrigin, closes: boolean): void {
    const name = this.#bindings.get(origin)?.name;
    if (name === undefined) return;
    this.#bindings.delete(origin);
    const release = (): void => void this.#held.delete(toLatin1(name));
    if (!closes) return release();
    const controller = Object.assign(new MprpcController(), { origin });
    this.#change(SessionAction.close, name, controller).then(release, release);
  }

  #change(action: SessionAction, name: Uint8Array, controller: MprpcController): Promise<unknown> {
    const options = { redirects: !this.isNative };
    return toPromise((done) =>
      this.#config.store.changeSession(action, name, controller, options, done),
    );
  }
}

function includes(names: readonly Uint8Array[], name: Uint8Array): boolean {
  return names.some((each) => equalBytes(each, name));
}
