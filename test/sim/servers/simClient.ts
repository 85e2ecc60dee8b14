import { Clerk, type ClerkSettings } from "../../../clerk/clerk.js";
import { ClerkError } from "../../../clerk/clerkError.js";
import type { ServerNode, ServerReply } from "../../../clerk/connection/serverNode.js";
import { clerkDefaults, clerkLimits } from "../../../clerk/options.js";
import { RaftServerRpcUtil, type ServerChannel } from "../../../clerk/raftServerRpcUtil.js";
import { bytes as binary } from "../../../clerk/values/codecs.js";
import { FallbackChannel } from "../../../embed/fallbackChannel.js";
import { localAddress } from "../../../embed/localClerk.js";
import { UserPrincipal } from "../../../kvserver/state/users/clients.js";
import { formatAddress } from "../../../lib/address.js";
import type { ClerkEnvironment } from "../../../lib/environment.js";
import { Err, readErr } from "../../../proto/err.js";
import type { mprpc } from "../../../proto/index.js";
import { Outcome, type KvReply, type WriteBatchReply } from "../../../proto/keyValue.js";
import { MprpcChannel } from "../../../rpc/index.js";
import { rpcDefaults } from "../../../rpc/options.js";
import type { HistoryRecorder, OperationCall } from "../../support/linearizability/index.js";
import type { LoggedChange } from "../../support/linearizability/revisions/changeLog.js";
import type { Prng } from "../../support/prng.js";
import { toHostName, port, type SimProcess } from "../sockets/simTcp.js";
import { ordinaryUser } from "./accessWork.js";
import { BurstWork } from "./burstWork.js";
import { FeedWork } from "./feedWork.js";
import { drawLargeBytes, isLargeKey, largeValue, summarizeValue } from "./largeValues.js";
import { LockWork } from "./lockWork.js";
import { RushWork } from "./rushWork.js";
import { hasVersion1Nodes, latestVersion } from "./serverTuning.js";
import { SimChannel, type SimChannelOptions } from "./simChannel.js";
import type { ServerContext, SimServer } from "./simServer.js";
import { SimStream } from "./simStream.js";
import { SimWatcher } from "./simWatcher.js";
import { StoreWork } from "./storeWork.js";

type MemberList = mprpc.cluster.v1.MemberList;

const notDone: ReadonlySet<Err | Outcome | null> = new Set([
  Err.wrongLeader,
  Err.sessionExpired,
  Outcome.wrongLeader,
  Outcome.sessionExpired,
]);

type Reply = ServerReply | KvReply | WriteBatchReply | MemberList;

function isRejection(reply: Reply): boolean {
  if ("members" in reply) return false;
  if ("rejections" in reply && reply.rejections.length > 0) return true;
  return notDone.has("outcome" in reply ? reply.outcome : readErr(reply.Err));
}

/** Returns true if the request was rejected as too large, by either the Clerk or the server. */
export function isTooLarge(error: unknown): boolean {
  return error instanceof ClerkError && ["TOO_LARGE", "INVALID_ARGUMENT"].includes(error.code);
}

/**
 * Returns true for errors that can occur in a healthy cluster. NOT_SUPPORTED is expected while the Clerk still has a
 * node's pre-upgrade version cached.
 */
function isExpectedError(error: ClerkError, { tuning }: ServerContext): boolean {
  if (error.code === "NOT_SUPPORTED") return hasVersion1Nodes(tuning);
  return isTooLarge(error) || ["LEASE_EXPIRED", "LEASE_NOT_FOUND"].includes(error.code);
}

/** Probability that an operation is accompanied by a read from an arbitrary node. */
const nearReadChance = 0.1;
const maxNearReadAgeMs = 1_000;
/** Probability that a store operation is a burst of concurrent calls. */
const burstChance = 0.2;
const maxGetsPerBurst = 4;

/** Describes a Clerk's channel to an address. @param server returns the server that is currently at that address. */
export function getChannelOptions(
  { clock, network }: Pick<ServerContext, "clock" | "network">,
  {
    from,
    principal,
    inClient,
  }: Pick<SimChannelOptions, "from" | "inClient"> & { principal: UserPrincipal },
  server: () => SimServer | undefined,
): SimChannelOptions {
  // If no server has the address, use an endpoint without a listener.
  const to = (): number => server()?.id ?? from;
  return {
    clock,
    network,
    from,
    get to() {
      return to();
    },
    inClient,
    listener: (method, request, respond) =>
      server()?.serve(method, request, respond, principal) ?? false,
    callStream: (call) => {
      const ends = { clock, network, from, to: to(), principal, inClient };
      return new SimStream(
        { ...ends, open: (stream) => server()?.serveStream(stream) ?? false },
        call,
      );
    },
    timeoutMs: 1_000,
    getServerIncarnation: () => server()?.starts ?? 0,
    isRejection: (reply) => isRejection(reply as Reply),
  };
}

/** A real Clerk that runs random operations sequentially, and sometimes a burst of them at once. */
export class SimClient {
  /** Number of operations that received a response. */
  completed = 0;
  /** How often a member's Clerk has moved its calls to another node. */
  moves = 0;
  /** Set for a member's Clerk. */
  fallback: FallbackChannel | undefined;
  readonly bursts: BurstWork;
  /** Set if the client takes locks. */
  rushes: RushWork | undefined;
  readonly #name: string;
  readonly #principal: UserPrincipal;
  readonly #context: ServerContext;
  readonly #recorder: HistoryRecorder;
  readonly #prng: Prng;
  readonly #process: SimProcess;
  readonly #clerk: Clerk;
  readonly #nodes: ServerNode[] = [];
  /** One resolver per node known to the Clerk. Each returns the server currently at that node's address. */
  readonly #known: (() => SimServer | undefined)[] = [];
  readonly #store: StoreWork;
  readonly #locks: LockWork | null;
  #isStopped = false;
  #starts = 0;
  /** Number of operations in flight. A probe may overlap another operation. */
  #running = 0;
  #pendingOperations = 0;
  /** Size of the last operation, used to throttle the client to its share of the link bandwidth. */
  #bytesMoved = 0;
  /** Every operation must succeed within this time. */
  #maxResponseMs = Infinity;
  #values = 0;

  /**
   * @param endpoint network endpoint; clients are numbered after the servers.
   * @param user the user that the client is logged in as.
   * @param memberId the member whose Clerk this is, if any.
   */
  constructor(
    endpoint: number,
    context: ServerContext,
    recorder: HistoryRecorder,
    prng: Prng,
    user = ordinaryUser,
    memberId?: number,
  ) {
    this.#name = user === ordinaryUser ? `c${endpoint}` : user;
    this.#principal = new UserPrincipal(user);
    this.#context = context;
    this.#recorder = recorder;
    this.#prng = prng;
    const { tuning, sockets } = context;
    this.#process = {
      endpoint,
      run: (task) => {
        sockets?.enter(this.#process);
        task();
      },
    };
    const nodes = Array.from({ length: tuning.nodes }, (_, id) => ({ host: toHostName(id), port }));
    this.#clerk = new Clerk(memberId === undefined ? nodes : [localAddress], {
      timeoutMs: tuning.client.timeoutMs,
      environment: this.#environment(),
      ...(sockets === null ? this.#overMessages() : this.#overSockets()),
      ...(memberId !== undefined && this.#asMember(memberId)),
    });
    this.#store = new StoreWork(this.#name, this.#clerk, prng, tuning.client.keys);
    this.bursts = new BurstWork(this.#name, this.#clerk, prng, this.#after);
    this.#locks = tuning.client.locks ? this.#lockWork(prng.fork()) : null;
  }

  readonly #after = (ms: number, task: () => void): void =>
    void this.#context.clock.after(ms, () => this.#process.run(task));

  #lockWork(prng: Prng): LockWork {
    const { referee, failed } = this.#context;
    const context = { clerk: this.#clerk, prng, referee, after: this.#after, failed };
    const rushes = (this.rushes = new RushWork(this.#name, context));
    return new LockWork(context, () => rushes.run());
  }

  createFeedWork(prng: Prng): FeedWork {
    const { feedReferee, invariants, tuning, failed } = this.#context;
    return new FeedWork(this.#name, {
      clerk: this.#clerk,
      prng,
      referee: feedReferee,
      mayLackWatches: hasVersion1Nodes(tuning),
      after: this.#after,
      appending: () => invariants.versions.requested(latestVersion),
      failed,
    });
  }

  #environment(): ClerkEnvironment {
    const { clock } = this.#context;
    return {
      now: () => clock.now,
      random: this.#prng.float,
      randomBytes: (count) => Uint8Array.from({ length: count }, () => this.#prng.int(0, 255)),
      setTimer: (ms, task) => clock.after(ms, () => this.#process.run(task)),
    };
  }

  /** The Clerk's size limit exceeds the servers', so that the server-side check is exercised. */
  #overSockets(): ClerkSettings {
    const { requestOverheadBytes } = clerkLimits;
    return {
      rpc: { maxRequestBytes: rpcDefaults.maxRequestBytes + requestOverheadBytes },
      connect: ({ host }, rpc, credentials) =>
        this.#recorded(host, new MprpcChannel({ ...rpc, credentials, host, port })),
    };
  }

  #overMessages(): ClerkSettings {
    const { serverAt } = this.#context;
    const { endpoint: from, run: inClient } = this.#process;
    const client = { from, inClient, principal: this.#principal };
    return {
      attemptTimeoutMs: 300,
      connect: ({ host }) => {
        const server = (): SimServer | undefined => serverAt(host);
        const channel = new SimChannel(getChannelOptions(this.#context, client, server));
        this.#known.push(() => (channel.isClosed ? undefined : server()));
        return this.#recorded(formatAddress({ host, port }), channel);
      },
    };
  }

  /** Like a `LocalClerk`, except that the faults of the network also hit the connection to its own node. */
  #asMember(memberId: number): ClerkSettings {
    const { sockets, members, server, serverAt, invariants } = this.#context;
    const { endpoint: from, run: inClient } = this.#process;
    const client = { from, inClient, principal: this.#principal };
    // A removal would close a real Clerk. This one has to complete the run, so another member adopts it.
    const getOwn = (): SimServer =>
      members().find(({ id }) => id === memberId) ?? members()[0] ?? server(0)!;
    const route = {
      get membership() {
        const { id, addresses } = getOwn();
        const peers = members().flatMap((it) => (it.id === id ? [] : it.addresses));
        const clusterId = invariants.members.committed.clusterId!;
        return { clusterId, id, address: addresses[0]!, peers };
      },
    };
    const connect: ClerkSettings["connect"] = (_, rpc, login, endpoint) => {
      const open = (getHost: () => string, credentials: typeof login): ServerChannel =>
        sockets === null
          ? new SimChannel(getChannelOptions(this.#context, client, () => serverAt(getHost())))
          : new MprpcChannel({ ...rpc, credentials, addresses: () => [{ host: getHost(), port }] });
      this.fallback = new FallbackChannel({
        local: open(() => getOwn().host, login),
        route,
        connect: ({ host }, credentials) => open(() => host, credentials),
        credentials: login,
        environment: this.#environment(),
        endpoint: {
          get bytesInFlight() {
            return endpoint.bytesInFlight;
          },
          abandon: (reason) => {
            this.moves++;
            endpoint.abandon(reason);
          },
        },
      });
      return this.#recorded(endpoint.address, this.fallback);
    };
    // Without sockets, only a short timeout detects a lost message.
    return {
      connect,
      discover: false,
      ...(sockets && { attemptTimeoutMs: clerkDefaults.timeoutMs }),
    };
  }

  /** Whether the Clerk knows an address of one of these members. */
  finds(ids: readonly number[]): boolean {
    if (this.fallback !== undefined) return true;
    return this.#known.some((server) => ids.includes(server()?.id ?? -1));
  }

  #recorded(address: string, channel: ServerChannel): ServerNode {
    const node = this.#context.calls.record(this.#name, new RaftServerRpcUtil(address, channel));
    this.#nodes.push(node);
    return node;
  }

  /** Starts issuing operations, or resumes after `stop`. */
  start(): void {
    this.#isStopped = false;
    this.#runLoop(++this.#starts);
    this.#process.run(() => this.#locks?.start());
  }

  /** @param start generation number, which terminates loops left over from an earlier `start`. */
  #runLoop(start: number): void {
    const thinkMs = this.#prng.between(0, this.#context.tuning.client.maxThinkMs);
    this.#context.clock.after(thinkMs + this.#bytesMoved / this.#context.clientBytesPerMs, () => {
      this.#bytesMoved = 0;
      if (this.#isStopped || start !== this.#starts) return;
      this.#operateOnce().then(
        () => this.#runLoop(start),
        (error: unknown) => this.#context.failed(error as Error),
      );
    });
  }

  #operateOnce(): Promise<boolean> {
    if (this.#prng.chance(nearReadChance)) this.#readAnywhere();
    if (!this.#prng.chance(this.#context.tuning.client.storeChance))
      return this.#operate(this.#draw());
    // Runs with large values have a bandwidth budget, which assumes one operation at a time.
    if (this.#context.tuning.client.largeChance === 0 && this.#prng.chance(burstChance))
      return this.#attempt("burst", () => this.#burst());
    return this.#attempt("store", () => this.#store.operate());
  }

  #burst(): Promise<unknown> {
    const gets = Array.from({ length: this.#prng.int(0, maxGetsPerBurst) }, () =>
      this.#operate({ client: this.#name, kind: "get", key: this.#key() }),
    );
    return Promise.all([...gets, this.bursts.run()]);
  }

  /** Reads from an arbitrary node and records the response, without waiting for it: the node may be down. */
  #readAnywhere(): void {
    const maxAgeMs = this.#prng.chance(0.5) ? this.#prng.int(1, maxNearReadAgeMs) : 0;
    const request = { reads: [{ key: this.#key() }], anyNode: true, maxAgeMs };
    const { sockets, tuning } = this.#context;
    sockets?.enter(this.#process);
    this.#prng.pick(this.#nodes).read(request, tuning.client.timeoutMs, () => {});
  }

  stop(): void {
    this.#isStopped = true;
    this.#process.run(() => this.#locks?.stop());
  }

  /** Watches all keys from now on, until `close`. */
  watch(): SimWatcher {
    const { failed } = this.#context;
    const watcher = new SimWatcher(this.#clerk, this.#after, this.#prng.chance(0.5));
    this.#process.run(() => void watcher.run().catch(failed));
    return watcher;
  }

  /** Calls `task` in the client's process. */
  use(task: (clerk: Clerk) => Promise<void>): Promise<void> {
    this.#context.sockets?.enter(this.#process);
    return task(this.#clerk);
  }

  endLease(): Promise<boolean> {
    return this.#attempt("end lease", () => this.#store.endLease());
  }

  /** Checks that these store changes did not expire a lease within the TTL of its last grant or renewal. */
  changed(changes: readonly LoggedChange[]): void {
    if (!this.#context.referee.clocksAreGood) return;
    // Deferred, because server code is currently executing.
    this.#context.clock.after(0, () =>
      this.#process.run(() => {
        const violation = this.#store.findViolation(changes);
        if (violation !== null) this.#context.failed(new Error(violation));
      }),
    );
  }

  close(): Promise<void> {
    return this.#clerk.close();
  }

  /** Issues one write to check that the cluster is available. */
  probe(): Promise<boolean> {
    return this.#operate({
      client: this.#name,
      kind: "put",
      key: this.#key(),
      value: this.#value(),
    });
  }

  /** `get`, `put` and `append` are for scripted scenarios. They throw ClerkError on failure. */
  get(key: string): Promise<string | undefined> {
    return this.#perform({ client: this.#name, kind: "get", key: Buffer.from(key) }).then((value) =>
      value === undefined ? value : Buffer.from(value).toString(),
    );
  }

  async put(key: string, value: string): Promise<void> {
    const call = { client: this.#name, key: Buffer.from(key), value: Buffer.from(value) };
    await this.#perform({ ...call, kind: "put" });
  }

  async append(key: string, value: string): Promise<void> {
    const call = { client: this.#name, key: Buffer.from(key), value: Buffer.from(value) };
    await this.#perform({ ...call, kind: "append" });
  }

  /** From now on, the run fails if an operation fails or exceeds `ms`. */
  requireResponseWithin(ms: number): void {
    this.#maxResponseMs = ms;
  }

  /** Whether an operation is in flight. */
  get isWaiting(): boolean {
    return this.#running > 0;
  }

  /** Whether a get, put or append has been started and has not finished. */
  get hasPendingOperation(): boolean {
    return this.#pendingOperations > 0;
  }

  #draw(): OperationCall {
    const { readChance, appendChance, largeChance } = this.#context.tuning.client;
    const client = this.#name;
    if (largeChance > 0 && this.#prng.chance(largeChance)) return this.#drawLarge();
    const key = this.#key();
    if (this.#prng.chance(readChance)) return { client, kind: "get", key };
    const kind = this.#prng.chance(appendChance) ? "append" : "put";
    return { client, kind, key, value: this.#value() };
  }

  #drawLarge(): OperationCall {
    const client = this.#name;
    const key = Buffer.from(`large${this.#prng.int(1, 2)}`);
    if (this.#prng.chance(0.3)) return { client, kind: "get", key };
    const bytes = drawLargeBytes(this.#prng) - key.length;
    return { client, kind: "put", key, value: largeValue(this.#token(), bytes) };
  }

  /** @returns whether the operation succeeded. */
  #operate(call: OperationCall): Promise<boolean> {
    return this.#attempt(call.kind, () => this.#perform(call));
  }

  async #attempt(what: string, task: () => Promise<unknown>): Promise<boolean> {
    const { clock, trace, sockets } = this.#context;
    const begunAt = clock.now;
    this.#running++;
    try {
      sockets?.enter(this.#process);
      await task();
      return true;
    } catch (error) {
      if (!(error instanceof ClerkError)) throw error;
      trace.add(clock.now, this.#name, what, error.code);
      if (!isExpectedError(error, this.#context) && this.#maxResponseMs < Infinity)
        throw new Error(`${this.#name}'s ${what} failed under steady load: ${error.message}`, {
          cause: error,
        });
      return false;
    } finally {
      this.#running--;
      if (clock.now - begunAt > this.#maxResponseMs)
        this.#context.failed(
          new Error(`${this.#name}'s ${what} took ${Math.round(clock.now - begunAt)} ms`),
        );
    }
  }

  /** Executes and records the operation. @throws ClerkError */
  async #perform(call: OperationCall): Promise<Uint8Array | undefined> {
    const { trace, clock } = this.#context;
    trace.add(clock.now, this.#name, call.kind);
    const isLarge = isLargeKey(call.key);
    const value = "value" in call ? call.value : undefined;
    const handle = this.#recorder.begin(isLarge ? summarized(call) : call);
    this.#pendingOperations++;
    try {
      this.#context.sockets?.enter(this.#process);
      const output = await this.#ask(call);
      this.#bytesMoved = (value ?? output ?? []).length;
      handle.ok(isLarge && output !== undefined ? summarizeValue(output) : output);
      this.completed++;
      trace.add(clock.now, this.#name, "ok");
      return output;
    } catch (error) {
      if (!(error instanceof ClerkError)) throw error;
      trace.add(clock.now, this.#name, error.code);
      if (error.mayHaveHappened) handle.unknown();
      else handle.failed();
      throw error;
    } finally {
      this.#pendingOperations--;
    }
  }

  async #ask(call: OperationCall): Promise<Uint8Array | undefined> {
    if (call.kind === "get") return this.#clerk.withCodec(binary).get(call.key);
    await this.#clerk[call.kind](call.key, call.value);
    return undefined;
  }

  #key(): Uint8Array {
    return Buffer.from(`k${this.#prng.int(1, this.#context.tuning.client.keys)}`);
  }

  /** Generates a unique value. */
  #value(): Uint8Array {
    return Buffer.from(
      this.#token().padEnd(this.#prng.int(0, this.#context.tuning.client.maxValueBytes), "-"),
    );
  }

  #token(): string {
    return `${this.#name}.${++this.#values};`;
  }
}

function summarized(call: OperationCall): OperationCall {
  return call.kind === "get" ? call : { ...call, value: summarizeValue(call.value) };
}
