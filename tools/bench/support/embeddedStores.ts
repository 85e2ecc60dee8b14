/** Stores that run inside one process. Each is loaded only when it is opened, because loading is measured too. */

import { existsSync } from "node:fs";
import { createRequire, isBuiltin } from "node:module";
import path from "node:path";

/** Each method may return a promise. */
export interface OpenStore {
  put(key: string, value: string): unknown;
  get(key: string): unknown;
  close(): unknown;
}

interface EmbeddedStore {
  readonly name: string;
  /** What the store needs, if it can't run here. */
  readonly missing?: string | undefined;
  open(dir: string): Promise<OpenStore>;
}

/** The part of `node:sqlite` that is used. The types of Node.js 20 lack the module. */
interface SqliteModule {
  DatabaseSync: new (file: string) => {
    exec(sql: string): void;
    prepare(sql: string): Record<"run" | "get", (...values: string[]) => unknown>;
    close(): void;
  };
}

interface DenoKvModule {
  openKv(file: string): Promise<{
    set(key: string[], value: string): Promise<unknown>;
    get(key: string[]): Promise<unknown>;
    close(): void;
  }>;
}

/** Deno KV is not a development dependency, because it has a native binary that only this benchmark needs. */
export const installDenoKv = "npm install --prefix build/peers @deno/kv@0.14.0";
export const denoKvDir = path.resolve("build/peers/node_modules/@deno/kv");

const require = createRequire(import.meta.url);

export const embeddedStores: readonly EmbeddedStore[] = [
  {
    name: "mprpc-raft",
    async open(dataDir) {
      const { startNode } = await import("mprpc-raft");
      const node = await startNode({ dataDir });
      return {
        put: (key, value) => node.clerk.put(key, value),
        get: (key) => node.clerk.get(key),
        close: () => node.close(),
      };
    },
  },
  {
    name: "node:sqlite",
    missing: isBuiltin("node:sqlite") ? undefined : "Node.js 22.13 or later",
    async open(dir) {
      const { DatabaseSync } = require("node:sqlite") as SqliteModule;
      const database = new DatabaseSync(path.join(dir, "store.db"));
      database.exec(`
        PRAGMA journal_mode = WAL;
        PRAGMA synchronous = FULL;
        CREATE TABLE IF NOT EXISTS entries (key TEXT PRIMARY KEY, value TEXT)`);
      const upsert = database.prepare(
        "INSERT INTO entries VALUES (?, ?) ON CONFLICT DO UPDATE SET value = excluded.value",
      );
      const select = database.prepare("SELECT value FROM entries WHERE key = ?");
      return {
        put: (key, value) => upsert.run(key, value),
        get: (key) => select.get(key),
        close: () => database.close(),
      };
    },
  },
  {
    name: "Deno KV",
    missing: existsSync(denoKvDir) ? undefined : `\`${installDenoKv}\``,
    async open(dir) {
      const kv = await (require(denoKvDir) as DenoKvModule).openKv(path.join(dir, "store.db"));
      return {
        put: (key, value) => kv.set([key], value),
        get: (key) => kv.get([key]),
        close: () => kv.close(),
      };
    },
  },
];
