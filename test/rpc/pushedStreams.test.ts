import { describe, expect, test } from "vitest";
import {
  RpcError,
  RpcStatus,
  type Interceptor,
  type MprpcController,
  type StreamOutput,
  type StreamSource,
} from "../../rpc/index.js";
import { bytes } from "../support/bytes.js";
import { collect, get, startFeed, watch } from "./streamSupport.js";
import { openChannel, settled, text, until } from "./support.js";

const message = (value: string | Uint8Array) => ({
  Value: typeof value === "string" ? bytes(value) : value,
});

/** A source driven by the test, which records the provider's callbacks. */
class Pushed implements StreamSource {
  output!: StreamOutput;
  ready = 0;
  stopped = 0;
  onStart = (_output: StreamOutput): void => {};

  start(output: StreamOutput): void {
    this.output = output;
    this.onStart(output);
  }

  onReady(): void {
    this.ready++;
  }

  onStopped(): void {
    this.stopped++;
    this.output.end();
  }
}

describe("a service with push-based streams", () => {
  test("can send at any time, even synchronously from start, and end the stream", async () => {
    const { feed, port } = await startFeed();
    const source = new Pushed();
    source.onStart = (output) => output.send(message("at once"));
    feed.watch = () => source;
    const stream = watch(openChannel(port));
    expect(text((await stream.next()).value!.Value)).toBe("at once");
    source.output.send(message("later"));
    source.output.send(message("and again"));
    source.output.end();
    source.output.send(message("too late"));
    expect(await collect(stream)).toEqual({ values: ["later", "and again"], error: null });
    expect(source.stopped).toBe(0);
  });

  test("can end the stream with an error", async () => {
    const { feed, port } = await startFeed();
    const source = new Pushed();
    let controller: MprpcController | null = null;
    feed.watch = (_request, provided) => {
      controller = provided;
      return source;
    };
    const stream = watch(openChannel(port));
    await until(() => source.output !== undefined, "the stream has started");
    controller!.setFailed("moved", RpcStatus.UNAVAILABLE);
    source.output.end();
    const { error } = await collect(stream);
    expect(error).toMatchObject({ code: "UNAVAILABLE", message: "moved" });
  });

  test("fails the call with an error thrown by `start`", async () => {
    const { feed, port } = await startFeed();
    const source = new Pushed();
    source.onStart = () => {
      throw new RpcError(RpcStatus.NOT_FOUND, "no such feed");
    };
    feed.watch = () => source;
    expect((await collect(watch(openChannel(port)))).error).toMatchObject({ code: "NOT_FOUND" });
  });

  test("is notified of new credit, but only after requesting it", async () => {
    const { feed, port } = await startFeed();
    const source = new Pushed();
    feed.watch = () => source;
    const channel = openChannel(port, { streamWindowBytes: 1_000 });
    const stream = watch(channel);
    await until(() => source.output !== undefined, "the stream has started");
    source.output.send(message(new Uint8Array(400)));
    await stream.next();
    await settled();
    expect(source.ready).toBe(0);
    while (source.output.ready) source.output.send(message(new Uint8Array(400)));
    expect(() => source.output.send(message("more"))).toThrow("called without flow-control credit");
    await settled();
    expect(source.ready).toBe(0);
    await stream.next();
    await stream.next();
    await until(() => source.ready === 1, "credit");
    expect(source.output.ready).toBe(true);
  });

  test("is notified when the output drains, and concurrent streams share it fairly", async () => {
    const { feed, port } = await startFeed();
    const count = 8;
    const sent = Array.from({ length: count }, () => 0);
    const value = message(new Uint8Array(200_000));
    feed.watch = ({ Key }) => {
      const index = Number(text(Key));
      const source = new Pushed();
      const fill = (): void => {
        // The loop is bounded, so that it terminates even if the output is always ready.
        while (source.output.ready && sent[index]! < 10_000) {
          source.output.send(value);
          sent[index]!++;
        }
      };
      source.onStart = fill;
      source.onReady = fill;
      return source;
    };
    const channel = openChannel(port, { streamWindowBytes: 2 ** 30 });
    const received = Array.from({ length: count }, () => 0);
    const streams = received.map((_, index) => watch(channel, {}, String(index)));
    const loops = streams.map(async (stream, index) => {
      for await (const _ of stream) if (++received[index]! === 20) break;
    });
    await Promise.all(loops);
    expect(Math.min(...received)).toBe(20);
  });

  test("is stopped once when the client cancels or disconnects", async () => {
    const { feed, channel } = await startFeed();
    const sources: Pushed[] = [];
    feed.watch = () => {
      const source = new Pushed();
      sources.push(source);
      return source;
    };
    const stream = watch(channel);
    const other = collect(watch(channel));
    await until(() => sources.length === 2, "both streams have started");
    stream.cancel();
    await until(() => sources[0]!.stopped === 1, "the cancellation");
    expect(sources[0]!.output.ready).toBe(false);
    sources[0]!.output.send(message("to nobody"));
    sources[1]!.output.send(message("to the other"));
    expect(text((await get(channel, "k")).Value)).toBe("k");
    channel.close();
    await until(() => sources[1]!.stopped === 1, "the disconnect");
    expect((await other).values).toEqual(["to the other"]);
    expect(sources[0]!.stopped).toBe(1);
  });

  test("a message that can't be encoded fails only its own stream", async () => {
    const { feed, errors, channel } = await startFeed();
    const source = new Pushed();
    feed.watch = () => source;
    const stream = watch(channel);
    await until(() => source.output !== undefined, "the stream has started");
    source.output.send({ LeaderHint: 1.5 });
    expect((await collect(stream)).error).toMatchObject({ code: "INTERNAL" });
    expect(source.stopped).toBe(1);
    expect(errors).toHaveLength(1);
    expect(text((await get(channel, "k")).Value)).toBe("k");
  });

  test("passes its messages through interceptors, which see each of them", async () => {
    const seen: string[] = [];
    const spy: Interceptor = (next) => async (call) => {
      const reply = await next(call);
      if (reply.kind === "unary") return reply;
      const { messages } = reply;
      const watched = async function* () {
        for await (const each of messages) {
          seen.push(text((each as { Value: Uint8Array }).Value));
          yield each;
        }
      };
      return { kind: "server_stream", messages: watched() };
    };
    const { feed, port } = await startFeed({ interceptors: [spy] });
    const source = new Pushed();
    source.onStart = (output) => output.send(message("first"));
    feed.watch = () => source;
    const stream = watch(openChannel(port));
    await stream.next();
    source.output.send(message("second"));
    await stream.next();
    expect(seen).toEqual(["first", "second"]);
    await stream.return();
    await until(() => source.stopped === 1, "the source is stopped");
  });
});
