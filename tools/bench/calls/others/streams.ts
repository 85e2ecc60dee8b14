/** A generated stream beside grpc-js with the same codec. Client and server share this process. */

import { execFileSync } from "node:child_process";
import { mkdirSync, writeFileSync } from "node:fs";
import path from "node:path";
import { Readable, type Duplex } from "node:stream";
import { pipeline } from "node:stream/promises";
import { promisify } from "node:util";
import * as grpc from "@grpc/grpc-js";
import type * as RpcModule from "mprpc-raft/rpc";
import { createOrder, type Order } from "../group.js";
import { documentSizes, type Call, type Setup } from "./survey.js";

const schema = `syntax = "proto3";
message Item { string sku = 1; string title = 2; uint32 count = 3; double price = 4; repeated string tags = 5; }
message Cart { string id = 1; repeated Item items = 2; }
service Shop { rpc Sync(stream Cart) returns (stream Cart); }`;

type Cart = Pick<Order, "id" | "items">;
type Sync = (carts: Iterable<Cart>) => AsyncIterable<Cart>;

interface Generated {
  Cart: { encode(cart: Cart): { finish(): Buffer }; decode(bytes: Buffer): Cart };
  Shop: new () => Parameters<RpcModule.RpcProvider["notifyService"]>[0];
  Shop_Stub: new (channel: RpcModule.MprpcChannel) => { Sync: Sync };
}

function generate({ checkout, dir, require }: Setup): Generated {
  const out = path.join(dir, "gen");
  mkdirSync(out, { recursive: true });
  writeFileSync(path.join(dir, "shop.proto"), schema);
  const flags = ["--out", out, "--format", "cjs", "--runtime"];
  const args = ["gen", "shop.proto", ...flags, require.resolve("mprpc-raft/rpc/runtime")];
  execFileSync(process.execPath, [path.join(checkout, "dist/cli/main.js"), ...args], { cwd: dir });
  return { ...require(`${out}/messages.js`), ...require(`${out}/services.js`) };
}

async function startOurs({ require }: Setup, { Shop, Shop_Stub }: Generated) {
  const { MprpcChannel, RpcProvider } = require("mprpc-raft/rpc") as typeof RpcModule;
  class EchoShop extends Shop {
    async *Sync(carts: AsyncIterable<Cart>): AsyncGenerator<Cart> {
      yield* carts;
    }
  }
  const provider = new RpcProvider();
  provider.notifyService(new EchoShop());
  const channel = new MprpcChannel(await provider.run("127.0.0.1", 0));
  const stub = new Shop_Stub(channel);
  const sync: Sync = (carts) => stub.Sync(carts);
  const close = (): Promise<void> => {
    channel.close();
    return provider.close();
  };
  return { sync, close };
}

const echo = (call: unknown): unknown => (call as Duplex).pipe(call as Duplex);

async function startGrpc({ Cart }: Generated) {
  const encode = (cart: Cart): Buffer => Cart.encode(cart).finish();
  const decode = (bytes: Buffer): Cart => Cart.decode(bytes);
  const server = new grpc.Server();
  server.register("/Shop/Sync", echo, encode, decode, "bidi");
  const bind = promisify(server.bindAsync.bind(server));
  const port = await bind("127.0.0.1:0", grpc.ServerCredentials.createInsecure());
  const client = new grpc.Client(`127.0.0.1:${port}`, grpc.credentials.createInsecure());
  const sync: Sync = (carts) => {
    const call = client.makeBidiStreamRequest("/Shop/Sync", encode, decode);
    void pipeline(Readable.from(carts), call as unknown as Duplex);
    return call;
  };
  const close = (): void => {
    client.close();
    server.forceShutdown();
  };
  return { sync, close };
}

export const streamCalls: Call[] = [
  {
    name: "bidirectional stream, per message",
    reference: "grpc-js",
    sizes: documentSizes,
    async prepare(setup, size) {
      const generated = generate(setup);
      const [ours, theirs] = [await startOurs(setup, generated), await startGrpc(generated)];
      const { id, items } = createOrder(size);
      const carts = Array.from({ length: 200 }, () => ({ id, items }));
      const countReplies = async (sync: Sync): Promise<number> => {
        let count = 0;
        for await (const _ of sync(carts)) count++;
        return count;
      };
      return {
        ours: () => countReplies(ours.sync),
        theirs: () => countReplies(theirs.sync),
        close: () => ours.close().then(theirs.close),
      };
    },
  },
];
