/** What the calls of the group "others" have in common. */

import { randomUUID } from "node:crypto";
import type { Namespace } from "mprpc-raft/clerk";
import type { RedisClientType } from "redis";
import type { Batch } from "../group.js";

export interface Setup {
  readonly checkout: string;
  /** Loads the checkout's entry points. */
  readonly require: NodeJS.Require;
  /** For temporary files. */
  readonly dir: string;
  /** The directory and the Clerk of a single embedded node. */
  readonly dataDir: string;
  readonly clerk: Namespace;
  /** A client of a Redis that syncs every write. */
  readonly redis: RedisClientType;
}

export interface Call {
  readonly name: string;
  readonly reference: string;
  /** Two sizes, about ten times apart, by their labels. */
  readonly sizes: Readonly<Record<string, number>>;
  /** Whether each batch starts a process. It then needs no warm-up, and runs only once. */
  readonly startsProcess?: boolean;
  prepare(
    setup: Setup,
    size: number,
  ): Promise<{ ours: Batch; theirs: Batch; close?: () => Promise<unknown> }>;
}

/** The number of items that gives an order about this size as JSON. */
export const documentSizes = { "500 B": 3, "5 kB": 45 };

export function createPrefix(): string {
  return `tenant/${randomUUID()}/orders/`;
}

export function createKeys(count: number, prefix = createPrefix()): string[] {
  return Array.from({ length: count }, () => prefix + randomUUID());
}

/** Returns a batch that makes one call per item, all at once. */
export function forAll<Item>(items: readonly Item[], call: (item: Item) => unknown): Batch {
  return async () => (await Promise.all(items.map((item) => call(item)))).length;
}
