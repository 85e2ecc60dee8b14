import { expect, test } from "vitest";
import { isLoopback, isLoopbackHost } from "../../lib/address.js";

test("distinguishes loopback addresses from all others", () => {
  const inside = ["127.0.0.1", "127.255.0.9", "::1", "0:0:0:0:0:0:0:1", "::ffff:127.0.0.1"];
  const outside = ["0.0.0.0", "::", "10.0.0.1", "128.0.0.1", "::2", "::ffff:10.0.0.1", "127", ""];
  expect(inside.filter((address) => !isLoopback(address))).toEqual([]);
  expect(outside.filter(isLoopback)).toEqual([]);
});

test("localhost is the only loopback host name", () => {
  expect(["localhost", "LOCALHOST", "127.0.0.1"].every(isLoopbackHost)).toBe(true);
  expect(["localhost.example", "db", "10.0.0.1"].some(isLoopbackHost)).toBe(false);
});
