/** The schema of the groups that measure RPC, with the code that a checkout and pbjs generate for it. */

import { execFile, fork } from "node:child_process";
import { once } from "node:events";
import { readdirSync, readFileSync, rmSync } from "node:fs";
import { mkdir, mkdtemp, symlink, writeFile } from "node:fs/promises";
import { createRequire } from "node:module";
import { tmpdir } from "node:os";
import path from "node:path";
import { promisify } from "node:util";
import type { MethodDefinition } from "@grpc/grpc-js";
import type * as GrpcModule from "../../../rpc/grpc/index.js";
import type * as RpcModule from "../../../rpc/index.js";
import { createOrder, type Batch } from "./group.js";

const schema = `syntax = "proto3";
package shop;
enum Status { OPEN = 0; PAID = 1; }
message Customer { string name = 1; string email = 2; string city = 3; }
message Item { string sku = 1; string title = 2; uint32 count = 3; double price = 4; repeated string tags = 5; }
message Order {
  string id = 1;
  Status status = 2;
  uint32 total = 3;
  int64 createdAt = 4;
  Customer customer = 5;
  repeated Item items = 6;
  map<string, string> labels = 7;
}
service Shop { rpc Save(Order) returns (Order); }
`;

export const savePath = "/shop.Shop/Save";

interface OrderClass {
  encode(order: object): { finish(): Uint8Array };
  decode(bytes: Uint8Array): object;
}

export interface Shop {
  readonly rpc: typeof RpcModule;
  readonly grpc: typeof GrpcModule;
  readonly Order: OrderClass & { create(order: object): object };
  readonly Shop: new () => RpcModule.RpcService;
  readonly Shop_Stub: new (channel: RpcModule.MprpcChannel) => {
    Save(order: object): Promise<object>;
  };
  readonly PbjsOrder: OrderClass & { fromObject(order: object): object };
}

export function createOrderMessage(itemCount: number): object {
  const { note: _, ...order } = createOrder(itemCount);
  return { ...order, status: 1, labels: { channel: "web", campaign: "winter" } };
}

/** Returns a directory with the generated code, which is deleted when this process exits. */
export async function generateShop(checkout: string): Promise<string> {
  const dir = await mkdtemp(path.join(tmpdir(), "shop-"));
  process.on("exit", () => rmSync(dir, { recursive: true, force: true }));
  await mkdir(path.join(dir, "node_modules"));
  await symlink(checkout, path.join(dir, "node_modules/mprpc-raft"));
  await symlink(path.resolve("node_modules/protobufjs"), path.join(dir, "node_modules/protobufjs"));
  await writeFile(path.join(dir, "package.json"), '{ "type": "module" }');
  await writeFile(path.join(dir, "shop.proto"), schema);
  const run = (script: string, args: string): Promise<unknown> =>
    promisify(execFile)(process.execPath, [script, ...args.split(" ")], { cwd: dir });
  await run(path.join(checkout, "dist/cli/main.js"), "gen --out gen shop.proto");
  await run(
    path.resolve("node_modules/protobufjs-cli/bin/pbjs"),
    "--target static-module --wrap commonjs --force-number --out pbjs.cjs shop.proto",
  );
  return dir;
}

export function loadShop(dir: string): Shop {
  const require = createRequire(path.join(dir, "package.json"));
  return {
    rpc: require("mprpc-raft/rpc"),
    grpc: require("mprpc-raft/grpc"),
    ...require("./gen/messages.js"),
    ...require("./gen/services.js"),
    PbjsOrder: require("./pbjs.cjs").shop.Order,
  };
}

/** grpc-js gets the code from pbjs, which is faster than that of its own loader. */
export function describeForGrpcJs({ PbjsOrder }: Shop): MethodDefinition<object, object> {
  const encode = (order: object): Buffer => PbjsOrder.encode(order).finish() as Buffer;
  const decode = (bytes: Buffer): object => PbjsOrder.decode(bytes);
  return {
    path: savePath,
    requestStream: false,
    responseStream: false,
    requestSerialize: encode,
    requestDeserialize: decode,
    responseSerialize: encode,
    responseDeserialize: decode,
  };
}

export type ShopPorts = Readonly<Record<"mprpc" | "connect" | "grpcJs" | "connectNode", number>>;

export interface ShopServer {
  readonly ports: ShopPorts;
  /** Returns the CPU time of all of the server's threads. */
  readonly readCpuMs: () => number;
}

/** Starts shopServer.ts, which exits with this process. */
export async function startShopServer(dir: string): Promise<ShopServer> {
  const child = fork(new URL("shopServer.js", import.meta.url), [dir]);
  const [ports] = (await once(child, "message")) as [ShopPorts];
  const tasks = `/proc/${child.pid}/task`;
  const readThreadNs = (id: string): number =>
    parseInt(readFileSync(`${tasks}/${id}/schedstat`, "latin1"), 10);
  const readCpuMs = (): number =>
    readdirSync(tasks).reduce((sum, id) => sum + readThreadNs(id), 0) / 1e6;
  return { ports, readCpuMs };
}

const concurrentCalls = 8;

export function callConcurrently(call: () => Promise<unknown>): Batch {
  return async () => (await Promise.all(Array.from({ length: concurrentCalls }, call))).length;
}
