import { expect, test } from "vitest";
import { RpcError, RpcStatus } from "../../../rpc/index.js";
import { MessageQueue } from "../../../rpc/streams/messageQueue.js";

const canceled = new RpcError(RpcStatus.CANCELLED, "the client no longer waits");

function open() {
  const taken: number[] = [];
  return { taken, messages: new MessageQueue<string>((bytes) => taken.push(bytes)) };
}

test("delivers messages in order, and returns credit as they are consumed", async () => {
  const { taken, messages } = open();
  messages.push("a", 1);
  messages.push("b", 2);
  messages.end();
  expect(taken).toEqual([]);
  expect(await messages.next()).toEqual({ value: "a", done: false });
  expect(taken).toEqual([1]);
  expect(await messages.next()).toEqual({ value: "b", done: false });
  expect(await messages.next()).toEqual({ value: undefined, done: true });
  expect(taken).toEqual([1, 2]);
});

test("a waiting reader receives the next message immediately", async () => {
  const { taken, messages } = open();
  const next = messages.next();
  expect(messages.isWaiting).toBe(true);
  messages.push("a", 1);
  expect(messages.isWaiting).toBe(false);
  expect(taken).toEqual([1]);
  expect(await next).toEqual({ value: "a", done: false });
});

test("cancellation discards buffered messages and is reported once", async () => {
  const { taken, messages } = open();
  messages.push("a", 1);
  messages.end();
  messages.cancel(canceled);
  const all = [messages.next(), messages.next()];
  await expect(all[0]).rejects.toBe(canceled);
  expect(await all[1]).toEqual({ value: undefined, done: true });
  expect(taken).toEqual([]);
});

test("cancellation after the last message was consumed has no effect", async () => {
  const { messages } = open();
  messages.end();
  messages.cancel(canceled);
  expect(await messages.next()).toEqual({ value: undefined, done: true });
});

test("a reader that leaves its loop receives nothing more", async () => {
  const { taken, messages } = open();
  messages.push("a", 1);
  messages.push("b", 2);
  for await (const _ of messages) break;
  messages.push("c", 3);
  expect(await messages.next()).toEqual({ value: undefined, done: true });
  expect(taken).toEqual([1]);
});

test("a failure is delivered after the buffered messages", async () => {
  const { messages } = open();
  messages.push("a", 1);
  messages.end(canceled);
  expect(await messages.next()).toEqual({ value: "a", done: false });
  await expect(messages.next()).rejects.toBe(canceled);
});
