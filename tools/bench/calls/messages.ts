/** Generated code beside that of pbjs, and the server of a unary call beside that of grpc-js. */

import { Client, credentials } from "@grpc/grpc-js";
import { measureCpuUs, orderSizes, type Batch, type CallRow, type GroupOptions } from "./group.js";
import {
  callConcurrently,
  createOrderMessage,
  describeForGrpcJs,
  generateShop,
  loadShop,
  savePath,
  startShopServer,
  type Shop,
} from "./shop.js";

const itemsPerBatch = 200;

export async function* measure(options: GroupOptions): AsyncIterable<CallRow> {
  const dir = await generateShop(options.checkout);
  const shop = loadShop(dir);
  yield* measureCodecs(shop, options);
  yield* measureServers(shop, dir, options);
}

async function* measureCodecs(
  { Order, PbjsOrder }: Shop,
  { scale, isSelected }: GroupOptions,
): AsyncIterable<CallRow> {
  const calls: Record<string, ((order: object) => unknown)[]> = {
    encode: [(order) => Order.encode(order).finish(), (order) => PbjsOrder.encode(order).finish()],
    create: [(order) => Order.create(order), (order) => PbjsOrder.fromObject(order)],
  };
  for (const [call, sides] of Object.entries(calls))
    for (const [size, itemCount] of Object.entries(orderSizes)) {
      const name = `${call}, ${size}`;
      if (!isSelected(name)) continue;
      const orders = Array.from({ length: Math.ceil(itemsPerBatch / itemCount) }, () =>
        createOrderMessage(itemCount),
      );
      const batches = sides.map((side) => () => orders.map(side).length);
      const [cost, pbjs] = await measureCpuUs(batches, scale * 0.6);
      yield { name, unit: "CPU µs", cost: cost!, reference: { name: "pbjs", cost: pbjs! } };
    }
}

async function* measureServers(
  shop: Shop,
  dir: string,
  { scale, isSelected }: GroupOptions,
): AsyncIterable<CallRow> {
  const { ports, readCpuMs } = await startShopServer(dir);
  const stub = new shop.Shop_Stub(
    new shop.rpc.MprpcChannel({ host: "127.0.0.1", port: ports.mprpc }),
  );
  const client = new Client(`127.0.0.1:${ports.grpcJs}`, credentials.createInsecure());
  const { requestSerialize, responseDeserialize } = describeForGrpcJs(shop);
  const callGrpcJs = (order: object): Promise<void> =>
    new Promise((resolve, reject) => {
      client.makeUnaryRequest(savePath, requestSerialize, responseDeserialize, order, (error) =>
        error === null ? resolve() : reject(error),
      );
    });
  for (const [size, itemCount] of Object.entries(orderSizes)) {
    const name = `unary call's server, ${size}`;
    if (!isSelected(name)) continue;
    const order = createOrderMessage(itemCount);
    const batches: Batch[] = [() => stub.Save(order), () => callGrpcJs(order)].map(
      callConcurrently,
    );
    const [cost, peer] = await measureCpuUs(batches, scale * 2.5, readCpuMs);
    yield { name, unit: "CPU µs", cost: cost!, reference: { name: "grpc-js", cost: peer! } };
  }
}
