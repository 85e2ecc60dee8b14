import { checkOptionNames, type OptionNames } from "../lib/optionNames.js";
import {
  callWithRetries,
  replyTimeoutMs,
  startAttempt,
  streamWithRetries,
} from "./client/retryPolicy.js";
import type { ServerAddress } from "./client/dial.js";
import { holdRequests, isReplayable, releaseRequests } from "./client/requestSource.js";
import { channelOptionNames, MprpcChannel, type ChannelOptions } from "./mprpcChannel.js";
import type { CallOptions, MprpcController } from "./mprpcController.js";
import type { MethodDescriptor, RpcChannel, StreamFlow, StreamSink } from "./service.js";
import { RpcStatus } from "./status.js";
import { rpcDefaults } from "./options.js";

/** Interval between trial calls to an unresponsive server under `round_robin`. */
const silentServerTrialMs = 30_000;

/**
 * `pick_first`: all calls go to the first reachable server until its connection is lost.
 * `round_robin`: calls rotate across all reachable servers.
 */
export type BalancePolicy = "pick_first" | "round_robin";

/** The servers of a `BalancedChannel`. The other options apply to the channel to each of them. */
export interface BalancedChannelOptions extends ChannelOptions {
  /** Servers that offer the same services; at least one. */
  readonly addresses: readonly ServerAddress[];
  /** How calls are distributed. Default: `pick_first`. */
  readonly policy?: BalancePolicy;
}

const optionNames: OptionNames<BalancedChannelOptions> = {
  addresses: true,
  policy: true,
  ...channelOptionNames,
};

interface FailoverState<Req = unknown> {
  readonly controller: MprpcController;
  readonly request: Req;
  /** Covers all attempts; Infinity for a stream without a timeout. */
  readonly deadline: number;
  readonly tried: Set<MprpcChannel>;
}

/**
 * A load-balancing channel over several servers. If a server is unreachable or rejects a call without executing it, the
 * call fails over to the next one, trying each at most once within the call's deadline. A call that may have been
 * executed is never retried.
 */
export class BalancedChannel implements RpcChannel {
  /** One channel per address, in the order of `addresses`. */
  readonly channels: readonly MprpcChannel[];
  readonly #policy: BalancePolicy;
  /** Timeout of calls that do not set one, in milliseconds. */
  readonly callTimeoutMs: number;
  /** Index of the current server for `pick_first`, or of the next one for `round_robin`. */
  #at = 0;
  /** Earliest time at which `round_robin` may probe each unresponsive server. */
  readonly #nextProbeTimes = new Map<MprpcChannel, number>();

  /**
   * Connects lazily, on the first call to each server.
   * @throws RangeError for an empty list, an invalid port, or an option that is out of range.
   */
  constructor(options: BalancedChannelOptions) {
    checkOptionNames("BalancedChannel", options, optionNames);
    const { addresses, policy = "pick_first", ...rest } = options;
    if (addresses.length === 0) throw new RangeError("at least one address is required");
    this.channels = addresses.map(({ host, port }) => new MprpcChannel({ ...rest, host, port }));
    this.#policy = policy;
    this.callTimeoutMs = rest.callTimeoutMs ?? rpcDefaults.callTimeoutMs;
  }

  /** True once `close` has been called. */
  get isClosed(): boolean {
    return this.channels.every((channel) => channel.isClosed);
  }

  callMethod<Req, Res>(
    method: MethodDescriptor<Req, Res>,
    controller: MprpcController,
    request: Req,
    done: (response: Res | null) => void,
  ): void {
    if (controller.retryOptions !== undefined) {
      callWithRetries(this, method, controller, request, done);
      return;
    }
    const attempts = createAttempts(method, controller, request, replyTimeoutMs(method, this));
    const attempt = (channel: MprpcChannel): void => {
      const ended = (response: Res | null): void => {
        const next = response === null ? this.#nextFor(attempts) : null;
        if (next !== null) {
          attempt(next);
          return;
        }
        releaseRequests(attempts.request);
        done(response);
      };
      begin(attempts, channel, () =>
        channel.callMethod(method, controller, attempts.request, ended),
      );
    };
    attempt(this.#pick(attempts.tried));
  }

  callStream<Req, Res>(
    method: MethodDescriptor<Req, Res>,
    controller: MprpcController,
    request: Req,
    sink: StreamSink<Res>,
  ): StreamFlow {
    if (controller.retryOptions !== undefined)
      return streamWithRetries(this, method, controller, request, sink);
    const attempts = createAttempts(method, controller, request, Infinity);
    let flow: StreamFlow | null = null;
    const onMessage = (message: Res, cost: number): void => sink.onMessage(message, cost);
    const attempt = (channel: MprpcChannel): void => {
      const onEnd = (): void => {
        const next = controller.failed() ? this.#nextFor(attempts) : null;
        if (next !== null) {
          attempt(next);
          return;
        }
        releaseRequests(attempts.request);
        sink.onEnd();
      };
      begin(attempts, channel, () => {
        flow = channel.callStream(method, controller, attempts.request, { onMessage, onEnd });
      });
    };
    attempt(this.#pick(attempts.tried));
    return { grant: (bytes) => flow?.grant(bytes) };
  }

  /** Sends the request to one server only. */
  notify<Req, Res>(
    method: MethodDescriptor<Req, Res>,
    request: Req,
    options?: MprpcController | CallOptions,
  ): void {
    this.#pick(new Set()).notify(method, request, options);
  }

  /** Closes all channels. In-flight calls fail with CANCELLED, later calls with UNAVAILABLE. */
  close(): void {
    for (const channel of this.channels) channel.close();
  }

  /** Returns the server to fail over to, or null if the call cannot be retried. */
  #nextFor({ controller, request, deadline, tried }: FailoverState): MprpcChannel | null {
    if (!controller.notSent || controller.status !== RpcStatus.UNAVAILABLE) return null;
    if (!isReplayable(request)) return null;
    if (tried.size === this.channels.length || performance.now() >= deadline) return null;
    const next = this.#pick(tried);
    return next.state === "closed" ? null : next;
  }

  #pick(tried: ReadonlySet<MprpcChannel>): MprpcChannel {
    return this.#policy === "pick_first" ? this.#pickFirst(tried) : this.#pickRoundRobin(tried);
  }

  /** Prefers servers that are not known to be down. */
  #pickFirst(tried: ReadonlySet<MprpcChannel>): MprpcChannel {
    const { channels } = this;
    const order = channels.map((_, step) => (this.#at + step) % channels.length);
    const left = order.filter((at) => !tried.has(channels[at]!));
    const healthy = left.find((at) => channels[at]!.state !== "backoff" && !channels[at]!.silent);
    this.#at = healthy ?? left[0] ?? this.#at;
    return channels[this.#at]!;
  }

  /**
   * Prefers connected, responsive servers and connects to the others in the background. A hung server still accepts
   * connections, so only a call can detect that it has recovered.
   */
  #pickRoundRobin(tried: ReadonlySet<MprpcChannel>): MprpcChannel {
    const left = this.channels.filter((channel) => !tried.has(channel));
    for (const channel of left) if (channel.state === "idle") channel.connectNow();
    const now = performance.now();
    const ready = left.filter(
      (channel) =>
        channel.state === "ready" &&
        (!channel.silent || now >= (this.#nextProbeTimes.get(channel) ?? 0)),
    );
    const waiting = left.filter((channel) => channel.state === "connecting");
    const among = ready.length > 0 ? ready : waiting.length > 0 ? waiting : left;
    const next = among[this.#at++ % among.length]!;
    if (next.silent) this.#nextProbeTimes.set(next, now + silentServerTrialMs);
    return next;
  }
}

function createAttempts<Req>(
  method: MethodDescriptor,
  controller: MprpcController,
  request: Req,
  timeoutMsDefault: number,
): FailoverState<Req> {
  const deadline = performance.now() + (controller.timeoutMs ?? timeoutMsDefault);
  return { controller, request: holdRequests(method, request), deadline, tried: new Set() };
}

function begin(
  { controller, deadline, tried }: FailoverState,
  channel: MprpcChannel,
  start: () => void,
): void {
  tried.add(channel);
  startAttempt(controller, deadline, start);
}
