/** The server of a Connect call in JSON, beside that of connect-node. */

import { once } from "node:events";
import { Agent, request, type IncomingMessage } from "node:http";
import { measureCpuUs, orderSizes, type CallRow, type GroupOptions } from "./group.js";
import {
  callConcurrently,
  createOrderMessage,
  generateShop,
  savePath,
  startShopServer,
} from "./shop.js";

const agent = new Agent({ keepAlive: true });
const headers = { "content-type": "application/json" };

async function post(port: number, body: Buffer): Promise<void> {
  const call = request({ host: "127.0.0.1", port, path: savePath, method: "POST", headers, agent });
  const [response] = (await once(call.end(body), "response")) as [IncomingMessage];
  if (response.statusCode !== 200) throw new Error(`port ${port}: status ${response.statusCode}`);
  await once(response.resume(), "end");
}

export async function* measure(options: GroupOptions): AsyncIterable<CallRow> {
  const { checkout, scale, isSelected } = options;
  const { ports, readCpuMs } = await startShopServer(await generateShop(checkout));
  for (const [size, itemCount] of Object.entries(orderSizes)) {
    const name = `Connect server with JSON, ${size}`;
    if (!isSelected(name)) continue;
    const body = Buffer.from(JSON.stringify(createOrderMessage(itemCount)));
    const batches = [ports.connect, ports.connectNode].map((port) =>
      callConcurrently(() => post(port, body)),
    );
    const [cost, peer] = await measureCpuUs(batches, scale * 2.5, readCpuMs);
    yield { name, unit: "CPU µs", cost: cost!, reference: { name: "connect-node", cost: peer! } };
  }
}
