import { describe, expect, test } from "vitest";
import { MprpcChannel, RpcProvider } from "../../rpc/index.js";
import { rpcDefaults, resolveRpcOptions, type RpcOptions } from "../../rpc/options.js";

const names = Object.keys(rpcDefaults) as (keyof RpcOptions)[];

function channel(options: Partial<RpcOptions>): MprpcChannel {
  return new MprpcChannel({ host: "127.0.0.1", port: 1, ...options });
}

describe("options", () => {
  test.each(names)("rejects a non-numeric or out-of-range %s, and names the option", (name) => {
    for (const value of [Number.NaN, -1, -Infinity, "7" as never, null as never]) {
      expect(() => resolveRpcOptions({ [name]: value })).toThrow(RangeError);
      expect(() => channel({ [name]: value })).toThrow(
        new RegExp(`^${name} is ${value}; it must be (an integer|a number) from [01] to \\w+$`),
      );
      expect(() => new RpcProvider({ [name]: value })).toThrow(RangeError);
    }
  });

  // Node's timers treat a longer delay as 1 ms.
  test.each(names.filter((name) => name.includes("Ms") && name !== "callTimeoutMs"))(
    "rejects a %s above the maximum timer delay",
    (name) => {
      const most = { maxBackoffMs: 2 ** 31 - 1, [name]: 2 ** 31 - 1 };
      expect(resolveRpcOptions(most)).toMatchObject(most);
      for (const value of [2 ** 31, Infinity]) {
        expect(() => resolveRpcOptions({ [name]: value })).toThrow(name);
      }
    },
  );

  test("sizes and counts must be integers; durations may be fractional or infinite", () => {
    for (const name of names.filter((one) => !one.includes("Ms"))) {
      expect(() => resolveRpcOptions({ [name]: 1000.5 })).toThrow(
        `${name} is 1000.5; it must be an integer`,
      );
    }
    expect(resolveRpcOptions({ frameTimeoutMs: 1.5 }).frameTimeoutMs).toBe(1.5);
    expect(resolveRpcOptions({ callTimeoutMs: Infinity }).callTimeoutMs).toBe(Infinity);
  });

  test("rejects a minimum backoff above the maximum", () => {
    expect(() => resolveRpcOptions({ minBackoffMs: 20, maxBackoffMs: 10 })).toThrow(
      "minBackoffMs (20) exceeds maxBackoffMs (10)",
    );
  });

  test("undefined selects the default", () => {
    expect(resolveRpcOptions({ callTimeoutMs: undefined as never })).toEqual(rpcDefaults);
    expect(resolveRpcOptions({})).toEqual(rpcDefaults);
  });
});
