import { readdirSync } from "node:fs";
import { join } from "node:path";
import { toPromise } from "../../cluster/requestError.js";
import type { KvServer } from "../../kvserver/kvServer.js";
import type { StoreReply } from "../../kvserver/store.js";
import { backoffMs } from "../../lib/backoff.js";
import { clearTimeout, setTimeout, sleep } from "../../lib/timers.js";
import { OperationKind, Outcome } from "../../proto/keyValue.js";
import { MprpcController } from "../../rpc/mprpcController.js";
import type { Principal } from "../../rpc/peerIdentity.js";
import { getReason } from "../../rpc/status.js";
import { deleteSocket, getPrefix, parsePrefix, probeHolder } from "../leaseHolder.js";

const minRetryMs = 2;
const maxRetryMs = 500;
/** A thread may die just after it has sent a lease grant. This is the time allowed for that grant to reach the log. */
const lateGrantMs = 500;
const maxRevocationsInFlight = 128;

/** Revokes the leases of dead threads, and deletes their sockets. See leaseHolder.ts. It runs until its own thread exits. */
export class LeaseReaper {
  readonly #dataDir: string;
  readonly #server: KvServer;
  readonly #user: Principal;
  readonly #followed = new Set<string>();
  #retry: NodeJS.Timeout | undefined;

  constructor(dataDir: string, server: KvServer, user: Principal) {
    this.#dataDir = dataDir;
    this.#server = server;
    this.#user = user;
  }

  /** Follows the holders that are new. Resolves after one attempt to revoke the leases of those that are dead already. */
  async scan(): Promise<void> {
    clearTimeout(this.#retry);
    try {
      const checks = readdirSync(this.#dataDir)
        .filter((name) => parsePrefix(name) !== undefined && !this.#followed.has(name))
        .map((name) => new Promise<void>((resolve) => void this.#follow(name, resolve)));
      await Promise.all(checks);
    } catch {
      this.#retry = setTimeout(() => void this.scan(), maxRetryMs);
    }
  }

  async #follow(name: string, onChecked: () => void): Promise<void> {
    const revoke = (): Promise<void> => this.#revokeAll(parsePrefix(name)!);
    this.#followed.add(name);
    for (let attempts = 0; ; attempts++) {
      try {
        const verdict = await probeHolder(this.#dataDir, name, onChecked);
        if (verdict === "dead") {
          await revoke();
          setTimeout(() => void revoke().catch(() => {}), lateGrantMs);
        }
        if (verdict !== "unknown") break;
      } catch (error) {
        // A resource shortage or an overload is temporary, but a denial is not. The leases still expire after their TTL.
        if (getReason(error) === "denied") break;
      } finally {
        onChecked();
      }
      await sleep(backoffMs(attempts, minRetryMs, maxRetryMs, Math.random()));
    }
    deleteSocket(join(this.#dataDir, name));
    this.#followed.delete(name);
  }

  /** Writes at least once, because only a write waits for the grants that are in the log but not yet committed. */
  async #revokeAll(prefix: string): Promise<void> {
    let ids = this.#findLeases(prefix);
    if (ids.length === 0) ids = [Buffer.from(prefix.padEnd(16, "0"), "hex")];
    for (; ids.length > 0; ids = this.#findLeases(prefix))
      await Promise.all(ids.map((id) => this.#revoke(id)));
  }

  async #revoke(lease: Uint8Array): Promise<void> {
    const controller = new MprpcController();
    controller.origin = { protocolVersion: 2, peer: "", principal: this.#user };
    const operations = [{ kind: OperationKind.revoke, lease }];
    const { outcome } = await toPromise<StoreReply>((done) =>
      this.#server.store.txn({ operations }, controller, { format: () => {} }, done),
    );
    if (outcome !== Outcome.ok) throw new Error(`failed to revoke a lease: outcome ${outcome}`);
  }

  #findLeases(prefix: string): Uint8Array[] {
    const { leases } = this.#server.machine;
    const ids: Uint8Array[] = [];
    for (const lease of leases.allShared()) {
      const id = leases.getId(lease);
      if (getPrefix(id) === prefix && ids.push(Buffer.from(id)) === maxRevocationsInFlight) break;
    }
    return ids;
  }
}
