import { randomBytes } from "node:crypto";
import { Calls } from "../../clerk/calls/calls.js";
import { NodeTable } from "../../clerk/calls/nodeTable.js";
import { KeepAliveCall, WriteCall } from "../../clerk/calls/requests.js";
import { Clerk } from "../../clerk/clerk.js";
import { Pages } from "../../clerk/list.js";
import { clerkDefaults } from "../../clerk/options.js";
import { RaftServerRpcUtil } from "../../clerk/raftServerRpcUtil.js";
import { formatAddress } from "../../lib/address.js";
import { realEnvironment } from "../../lib/environment.js";
import { OperationKind } from "../../proto/keyValue.js";
import { MprpcChannel } from "../../rpc/mprpcChannel.js";
import { rpcDefaults } from "../../rpc/options.js";
import type { DataClient, KeyRange, Lease, SwapResult } from "./client.js";

/**
 * Benchmark adapter for the Clerk. To match the etcd client, it issues lease RPCs directly (no automatic renewal) and
 * builds no result objects for range reads.
 */
export class ClerkClient implements DataClient {
  readonly #clerk: Clerk;
  readonly #calls: Calls;

  constructor(address: string) {
    const { hostname: host, port } = new URL(`http://${address}`);
    const node = { host, port: Number(port) };
    this.#clerk = new Clerk([node]);
    const table = new NodeTable([node], (addresses) => {
      const channel = new MprpcChannel({ addresses });
      return new RaftServerRpcUtil(() => formatAddress(channel.host, channel.port), channel);
    });
    this.#calls = new Calls(table, clerkDefaults, rpcDefaults, realEnvironment);
  }

  put(key: string, value: Uint8Array): Promise<unknown> {
    return this.#clerk.put(key, value);
  }

  get(key: string): Promise<unknown> {
    return this.#clerk.get(key);
  }

  delete(key: string): Promise<unknown> {
    return this.#clerk.delete(key);
  }

  async swap(key: string, value: Uint8Array, revision: number): Promise<SwapResult> {
    const result = await this.#clerk
      .transaction()
      .check(key, revision)
      .put(key, value)
      .otherwise((steps) => steps.read(key))
      .commit();
    return {
      ok: result.ok,
      revision: result.ok ? result.revision : (result.reads[0]?.revision ?? 0),
    };
  }

  readonly add = (key: string): Promise<number> => this.#clerk.add(key, 1);

  readonly update = (key: string, value: Uint8Array): Promise<unknown> =>
    this.#clerk.update(key, () => value);

  async list([from, to]: KeyRange): Promise<number> {
    const range = { key: Buffer.from(from), end: Buffer.from(to) };
    const pages = new Pages(this.#calls, range, 0, undefined);
    let count = 0;
    for (let page = await pages.next(); page !== null; page = await pages.next())
      count += page.length;
    return count;
  }

  count([from, to]: KeyRange): Promise<number> {
    return this.#clerk.count({ from, to });
  }

  async isEmpty([from, to]: KeyRange): Promise<boolean> {
    const entries = await this.#clerk.list({ from, to }, { limit: 1 }).toArray();
    return entries.length === 0;
  }

  async putWithLease(key: string, value: Uint8Array, ttlMs: number): Promise<Lease> {
    const lease = randomBytes(16);
    const operations = [
      { kind: OperationKind.grant, lease, ttlMs },
      { kind: OperationKind.put, key: Buffer.from(key), value, lease },
    ];
    await this.#calls.run(() => new WriteCall("grant", { operations }, () => {}, undefined));
    return lease;
  }

  readonly putFor = (
    keys: readonly string[],
    value: Uint8Array,
    ttlMs: number,
  ): Promise<unknown> => {
    const transaction = this.#clerk.transaction();
    for (const key of keys) transaction.put(key, value, { ttlMs });
    return transaction.commit();
  };

  keepAlive(leases: readonly Lease[]): Promise<unknown> {
    return this.#calls.run(() => new KeepAliveCall(leases as Uint8Array[], undefined));
  }

  async lockAndUnlock(name: string): Promise<void> {
    const lock = await this.#clerk.lock(name);
    await lock.release();
  }

  async close(): Promise<void> {
    this.#calls.close();
    await this.#clerk.close();
  }
}
