import type { Environment, Timer } from "../../lib/environment.js";
import { getShortage } from "../../lib/shortage.js";
import type { MprpcController } from "../../rpc/mprpcController.js";
import {
  canceledError,
  notLeaderError,
  RequestError,
  type RequestCallback,
} from "../requestError.js";

/** Interval at which requests are checked for timeouts and cancellation. */
const sweepMs = 100;
const retryMs = 20;
const stoppingError = RequestError.of("unavailable", "the node is stopping");

/** A link in the circular list of pending requests, which is cheaper than a Set. */
class Link {
  previous: Link = this;
  next: Link = this;
}

/** A request that has no reply yet. Whatever it waits for, it finishes once, and by its deadline. */
export class PendingRequest<Reply = never> extends Link {
  readonly controller: MprpcController;
  /** True if the client finds the leader itself, so that this node must neither forward the request nor wait for a leader. */
  redirects = false;
  /** Remaining waiting time. Set it to Infinity once the request is executing, which always completes. */
  timeLeftMs: number;
  /** Called before the reply is sent, to release whatever the request is waiting in. */
  onFinished: (() => void) | null = null;
  /** Releases the history that the request has pinned. */
  unpin: (() => void) | null = null;
  #done: RequestCallback<Reply> | null;

  constructor(controller: MprpcController, done: RequestCallback<Reply>, timeoutMs: number) {
    super();
    this.controller = controller;
    this.timeLeftMs = timeoutMs;
    this.#done = done;
  }

  get isFinished(): boolean {
    return this.#done === null;
  }

  /** Has no effect on a request that has already finished. */
  finish(reply: Reply | RequestError): void {
    const done = this.#done;
    if (done === null) return;
    this.#done = null;
    this.previous.next = this.next;
    this.next.previous = this.previous;
    // A finished request may be retained by a queue, and must not retain its neighbors.
    this.previous = this.next = this;
    this.onFinished?.();
    this.unpin?.();
    done(reply);
  }
}

/** Enforces the deadlines of all requests with one timer. Time during which the process was paused does not count. */
export class PendingRequests {
  readonly #environment: Pick<Environment, "setTimer">;
  readonly #timeoutMs: number;
  readonly #getLoading: () => string;
  readonly #head = new Link();
  #cancelSweep: Timer | null = null;
  #retries: (() => void)[] = [];
  #cancelRetries: Timer | null = null;
  #isStopped = false;

  /** @param getLoading returns `AppliedState.loading`. */
  constructor(
    environment: Pick<Environment, "setTimer">,
    timeoutMs: number,
    getLoading: () => string,
  ) {
    this.#getLoading = getLoading;
    this.#environment = environment;
    this.#timeoutMs = timeoutMs;
  }

  add<Reply>(controller: MprpcController, done: RequestCallback<Reply>): PendingRequest<Reply> {
    const request = new PendingRequest(controller, done, this.#timeoutMs);
    const head = this.#head;
    request.previous = head.previous;
    request.next = head;
    head.previous.next = request;
    head.previous = request;
    this.#cancelSweep ??= this.#environment.setTimer(sweepMs, this.#sweep);
    return request;
  }

  /** Calls `attempt` after a short delay, unless the request has finished by then. After `stop`, fails the request. */
  retry(request: PendingRequest, attempt: () => void): void {
    if (this.#isStopped) request.finish(stoppingError);
    if (request.isFinished) return;
    this.#retries.push(() => {
      if (!request.isFinished) attempt();
    });
    this.#cancelRetries ??= this.#environment.setTimer(retryMs, () => {
      this.#cancelRetries = null;
      for (const retry of this.#retries.splice(0)) retry();
    });
  }

  /** Handles an attempt that found no leader. Either the client looks for the leader, or this node tries again. */
  redirectOrRetry(request: PendingRequest, attempt: () => void): void {
    if (request.redirects) request.finish(notLeaderError);
    else this.retry(request, attempt);
  }

  stop(): void {
    this.#isStopped = true;
    for (const request of this.#list()) request.finish(stoppingError);
    this.#cancelSweep?.();
    this.#cancelRetries?.();
    this.#cancelSweep = this.#cancelRetries = null;
    this.#retries = [];
  }

  readonly #sweep = (): void => {
    const requests = this.#list();
    this.#cancelSweep =
      requests.length > 0 ? this.#environment.setTimer(sweepMs, this.#sweep) : null;
    for (const request of requests) {
      if (request.controller.isCanceled()) request.finish(canceledError);
      else if ((request.timeLeftMs -= sweepMs) < 0) request.finish(this.#createTimeoutError());
    }
  };

  #createTimeoutError(): RequestError {
    const [shortage, loading] = [getShortage(), this.#getLoading()];
    // Name a local cause, because a plain timeout would suggest that the cluster has lost its quorum.
    if (shortage !== undefined) return RequestError.of("unavailable", shortage);
    if (loading !== "")
      return RequestError.of(
        "unavailable",
        `the node is ${loading}; a write may still take effect`,
      );
    const text = `the request timed out after ${this.#timeoutMs} ms (requestTimeoutMs); a write may still take effect`;
    return RequestError.of("timeout", text);
  }

  #list(): PendingRequest[] {
    const requests: PendingRequest[] = [];
    for (let link = this.#head.next; link !== this.#head; link = link.next)
      requests.push(link as PendingRequest);
    return requests;
  }
}
