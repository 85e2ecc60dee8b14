import { RpcError, RpcStatus, type MprpcController } from "../index.js";
import { HealthCheckResponse, type HealthCheckRequest } from "./gen/messages.js";
import { Health } from "./gen/services.js";

/** The health of a service: UNKNOWN, SERVING, NOT_SERVING or, from `Watch` only, SERVICE_UNKNOWN. */
export const ServingStatus = HealthCheckResponse.ServingStatus;
/** One of the values of `ServingStatus`. */
export type ServingStatus = HealthCheckResponse.ServingStatus;

/**
 * The gRPC health service: reports whether a server and its services are accepting calls. The server as a whole is
 * initially SERVING.
 */
export class HealthService extends Health {
  /** Keyed by service name; the empty name stands for the whole server. */
  readonly #statuses = new Map<string, ServingStatus>([["", ServingStatus.SERVING]]);
  /** One wake-up callback per waiting `Watch` call. */
  readonly #watchers = new Set<() => void>();
  #shutDown = false;

  /** Sets the status of `service`, or of the whole server if it is "". No-op after `shutdown`. */
  setStatus(service: string, status: ServingStatus): void {
    if (this.#shutDown) return;
    this.#statuses.set(service, status);
    this.#wakeAll();
  }

  /**
   * Sets all statuses to NOT_SERVING, so that load balancers route elsewhere. Call it shortly before
   * `RpcProvider.close`. Also ends all `Watch` streams, which would otherwise delay `close`.
   */
  shutdown(): void {
    for (const service of this.#statuses.keys()) this.setStatus(service, ServingStatus.NOT_SERVING);
    this.#shutDown = true;
    this.#wakeAll();
  }

  override Check({
    service,
  }: HealthCheckRequest):
    | HealthCheckResponse.$Properties
    | Promise<HealthCheckResponse.$Properties> {
    const status = this.#statuses.get(service);
    if (status === undefined) {
      throw new RpcError(RpcStatus.NOT_FOUND, `unknown service ${service}`);
    }
    return { status };
  }

  override async *Watch(
    { service }: HealthCheckRequest,
    { abortSignal }: MprpcController,
  ): AsyncGenerator<HealthCheckResponse.$Properties> {
    let sent: ServingStatus | null = null;
    while (!abortSignal.aborted) {
      const status = this.#statuses.get(service) ?? ServingStatus.SERVICE_UNKNOWN;
      if (status !== sent) {
        sent = status;
        yield { status };
      } else if (this.#shutDown) return;
      else await this.#change(abortSignal);
    }
  }

  #wakeAll(): void {
    for (const wake of this.#watchers) wake();
  }

  /** Resolves when a status has changed or the call is canceled. */
  #change(signal: AbortSignal): Promise<void> {
    return new Promise((resolve) => {
      const wake = (): void => {
        this.#watchers.delete(wake);
        signal.removeEventListener("abort", wake);
        resolve();
      };
      this.#watchers.add(wake);
      signal.addEventListener("abort", wake);
    });
  }
}
