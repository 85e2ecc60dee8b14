/** Typed JSON: the CPU time of the application's thread, with a node in another process. */

import type { Clerk, Namespace } from "mprpc-raft/clerk";
import { z } from "zod";
import { load, startStore } from "../comparison/checkout.js";
import {
  type Batch,
  type CallRow,
  createOrder,
  type GroupOptions,
  measureCpuUs,
  type Order,
  orderSizes,
} from "./group.js";

const orderSchema = z.object({
  id: z.string(),
  status: z.enum(["open", "paid"]),
  total: z.number(),
  createdAt: z.number(),
  note: z.string().nullable(),
  customer: z.object({ name: z.string(), email: z.string(), city: z.string() }),
  items: z.array(
    z.object({
      sku: z.string(),
      title: z.string(),
      count: z.number(),
      price: z.number(),
      tags: z.array(z.string()),
    }),
  ),
});

type Size = keyof typeof orderSizes;

const callerCounts: Record<Size, number> = { "300 B": 32, "5 kB": 32, "200 kB": 4 };
const keyCounts: Record<Size, number> = { "300 B": 2_000, "5 kB": 400, "200 kB": 10 };

/** Calls that share a reference, which is measured in turn with them. */
interface Comparison {
  readonly calls: Readonly<Record<string, Batch>>;
  readonly reference: readonly [name: string, batch: Batch];
}

export async function* measure(options: GroupOptions): AsyncIterable<CallRow> {
  const store = await startStore(options.checkout, 1);
  try {
    for (const size of Object.keys(orderSizes) as Size[])
      for (const { calls, reference } of await prepare(options.checkout, store.clerk, size)) {
        const selected = Object.entries(calls)
          .map(([call, batch]) => ({ name: `${call}, ${size}`, batch }))
          .filter(({ name }) => options.isSelected(name));
        if (selected.length === 0) continue;
        const batches = [reference[1], ...selected.map(({ batch }) => batch)];
        // A shorter sample keeps the group's 27 measurements under 20 s.
        const [referenceCost, ...costs] = await measureCpuUs(batches, 0.8 * options.scale);
        for (const [at, { name }] of selected.entries())
          yield {
            name,
            unit: "CPU µs",
            cost: costs[at]!,
            reference: { name: reference[0], cost: referenceCost! },
          };
      }
  } finally {
    await store.stop();
  }
}

async function prepare(checkout: string, clerk: Clerk, size: Size): Promise<Comparison[]> {
  const { liveMap } = load(checkout, "recipes");
  const prefix = `orders/${size}/`;
  const [raw, plain, typed] = [
    clerk.namespace(prefix),
    clerk.json<Order>(prefix),
    clerk.json(prefix, orderSchema),
  ];
  const order = createOrder(orderSizes[size]);
  const keys = Array.from({ length: keyCounts[size] }, (_, at) => `order-${at}`);
  await Promise.all(keys.map((key) => plain.put(key, order)));

  const busyKeys = keys.slice(0, callerCounts[size]);
  const concurrently =
    (call: (key: string) => Promise<unknown>): Batch =>
    async () =>
      (await Promise.all(busyKeys.map(call))).length;
  const putByHand = (key: string): Promise<unknown> =>
    raw.put(key, Buffer.from(JSON.stringify(orderSchema.parse(order))));
  const compareLoad = (name: string, orders: Namespace<Order, Order>): Comparison => ({
    calls: {
      [name]: async () => {
        await (await liveMap(orders)).stop();
        return keys.length;
      },
    },
    reference: ["list", async () => (await orders.list().toArray()).length],
  });
  return [
    {
      calls: { "put with a schema": concurrently((key) => typed.put(key, order)) },
      reference: ["by hand", concurrently(putByHand)],
    },
    {
      calls: {
        update: concurrently((key) => typed.update(key, raiseTotal)),
        transact: concurrently((key) =>
          typed.transact(async (tx) => void tx.put(key, raiseTotal(await tx.get(key)))),
        ),
      },
      reference: [
        "get and put",
        concurrently(async (key) => typed.put(key, raiseTotal(await typed.get(key)))),
      ],
    },
    compareLoad("live map, per key", plain),
    compareLoad("live map with a schema, per key", typed),
  ];
}

function raiseTotal(order: Order | undefined): Order {
  return { ...order!, total: order!.total + 1 };
}
