import { describeOutage } from "../clerk/calls/outcome.js";
import { Clerk, getInternals, type ClerkSettings } from "../clerk/clerk.js";
import type { ClerkError } from "../clerk/clerkError.js";
import type { MemberList } from "../clerk/connection/memberList.js";
import type { Logger } from "../lib/logger.js";
import { ClusterLink } from "./clusterLink.js";
import type { NetworkOptions } from "./options.js";

const pollMs = 1_000;
const pollTimeoutMs = 2_000;

/** Links an instance that is not a member to the cluster. It has no disk and no port, and polls the members for their leader. */
export class NetworkLink extends ClusterLink {
  readonly role = "client";
  protected readonly clerk: Clerk;
  readonly #whyClient: string;

  constructor(
    { address, peers }: NetworkOptions,
    settings: ClerkSettings,
    log: Logger | undefined,
  ) {
    super(log);
    this.clerk = createQuietClerk(peers, settings);
    this.#whyClient = `${address} is not listed in peers, so this instance is a client`;
    this.log.info({ address }, this.#whyClient);
  }

  protected async run(onStarted: () => void): Promise<void> {
    this.stopping.addEventListener("abort", () => void this.clerk.close());
    this.setLeader(undefined);
    onStarted();
    while (!this.stopping.aborted) {
      await this.#poll();
      await this.pause(pollMs);
    }
  }

  /** A linearizable read shows that the cluster has a quorum, and accepts the credentials. */
  protected async isReady(): Promise<boolean> {
    await this.clerk.has("ready", { timeoutMs: Infinity }).catch((error: ClerkError) => {
      if (error.code === "UNAUTHENTICATED")
        error.message += `. This instance is not listed in peers, so it needs the secret, a client certificate or clerk.login`;
      if (error.code !== "PERMISSION_DENIED") throw error;
    });
    if (this.leader === undefined) await this.#poll();
    return this.leader !== undefined;
  }

  protected async explainOutage(): Promise<string> {
    return `${this.#whyClient}, and ${describeOutage(getInternals(this.clerk).calls.router)}`;
  }

  async #poll(): Promise<void> {
    const { router } = getInternals(this.clerk).calls;
    // Pass no timeout, so that `fetchList` replaces the connection if it gets no response.
    const own = await router.fetchList(router.current);
    const lists = own?.leader === undefined ? await router.survey(pollTimeoutMs, hasLeader) : [own];
    this.setLeader(lists.find(hasLeader)?.leader);
  }
}

/** The link reports an outage for all Clerks of its instance. A listener keeps them from doing so themselves. */
export function createQuietClerk(peers: readonly string[], settings: ClerkSettings): Clerk {
  return new Clerk(peers, settings).on("connectionError", () => {});
}

function hasLeader({ leader }: MemberList): boolean {
  return leader !== undefined;
}
