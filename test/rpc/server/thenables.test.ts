import { expect, test } from "vitest";
import { RpcError, RpcStatus, type Interceptor } from "../../../rpc/index.js";
import { bytes } from "../../support/bytes.js";
import type { GetReply } from "../../support/kvServerRpc.js";
import { collect, startFeed, texts, watch } from "../streamSupport.js";
import { openChannel, startProvider, TestService, text } from "../support.js";

/** A lazy thenable, like a Prisma or knex query: it runs when `then` is called. */
class Query<T> implements PromiseLike<T> {
  readonly #run: () => T;

  constructor(run: () => T) {
    this.#run = run;
  }

  // oxlint-disable-next-line unicorn/no-thenable -- this is what the tests are about
  then<A = T, B = never>(
    fulfilled?: ((value: T) => A | PromiseLike<A>) | null,
    rejected?: ((reason: unknown) => B | PromiseLike<B>) | null,
  ): Promise<A | B> {
    return new Promise<T>((resolve) => resolve(this.#run())).then(fulfilled, rejected);
  }
}

/** Returns the thenables from the methods themselves: `TestService.get` and `put` would be awaited first. */
const querying = Object.assign(new TestService(), {
  Get: (): PromiseLike<GetReply.$Properties> => new Query(() => ({ Value: bytes("a row") })),
  PutAppend: () =>
    new Query(() => {
      throw new RpcError(RpcStatus.NOT_FOUND, "no such row");
    }),
});

const passOn: Interceptor = (next) => (call) => next(call);
const chains: [string, Interceptor[]][] = [
  ["without interceptors", []],
  ["behind an interceptor", [passOn]],
];

test.each(chains)(
  "a handler may return a thenable that is not a Promise, %s",
  async (_name, interceptors) => {
    const { stub } = await startProvider({ interceptors }, 0, querying);
    expect(text((await stub.Get({})).Value)).toBe("a row");
    await expect(stub.PutAppend({})).rejects.toMatchObject({
      code: "NOT_FOUND",
      message: "no such row",
    });
  },
);

test.each(chains)(
  "a streaming handler may return a thenable of its messages, %s",
  async (_name, interceptors) => {
    const { feed, port } = await startFeed({ interceptors });
    feed.watch = () => new Query(() => texts("one", "two"));
    expect((await collect(watch(openChannel(port)))).values).toEqual(["one", "two"]);
  },
);

test.each(chains)(
  "a query that is both thenable and iterable is streamed row by row, %s",
  async (_name, interceptors) => {
    const { feed, port } = await startFeed({ interceptors });
    // As with knex, `await query` returns all rows and `for await` yields them one by one.
    feed.watch = () =>
      Object.assign(new Query(() => ["all rows at once"]), {
        [Symbol.asyncIterator]: () => texts("one", "two")[Symbol.asyncIterator](),
      });
    expect((await collect(watch(openChannel(port)))).values).toEqual(["one", "two"]);
  },
);
