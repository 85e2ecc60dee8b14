import { describe, expect, test } from "vitest";
import { latin1Bytes } from "../bytes.js";
import { HistoryError, HistoryRecorder, checkHistory } from "./index.js";
import { machineMicros } from "./recorder.js";

const key = latin1Bytes("k");

describe("HistoryRecorder", () => {
  test("records each client's calls and results", () => {
    let time = 0;
    const recorder = new HistoryRecorder({ now: () => (time += 10) });
    recorder.begin({ client: "A", kind: "put", key, value: latin1Bytes("x") }).ok();
    recorder.begin({ client: "A", kind: "get", key }).ok(latin1Bytes("x"));
    recorder.begin({ client: "A", kind: "get", key }).ok(undefined);
    recorder.begin({ client: "B", kind: "append", key, value: latin1Bytes("y") }).unknown();
    recorder.begin({ client: "B", kind: "append", key, value: latin1Bytes("z") }).failed();
    recorder.begin({ client: "C", kind: "put", key, value: latin1Bytes("open") });
    expect(recorder.operations()).toEqual(
      [
        { client: "A", kind: "put", value: "x", outcome: "ok", callTime: 10, returnTime: 20 },
        { client: "A", kind: "get", output: "x", outcome: "ok", callTime: 30, returnTime: 40 },
        { client: "A", kind: "get", outcome: "ok", callTime: 50, returnTime: 60 },
        { client: "B", kind: "append", value: "y", outcome: "unknown", callTime: 70 },
        {
          client: "B",
          kind: "append",
          value: "z",
          outcome: "failed",
          callTime: 80,
          returnTime: 90,
        },
        { client: "C", kind: "put", value: "open", outcome: "unknown", callTime: 100 },
      ].map(({ value, output, ...rest }) => ({
        returnTime: Infinity,
        ...rest,
        key: Uint8Array.from(key),
        ...(value !== undefined && { value: Uint8Array.from(latin1Bytes(value)) }),
        ...(rest.kind === "get" && { output: output && Uint8Array.from(latin1Bytes(output)) }),
      })),
    );
  });

  test("orders events within a process even when the clock does not advance", () => {
    for (const now of [0, 5, -5, 1e12]) {
      const recorder = new HistoryRecorder({ now: () => now });
      recorder.begin({ client: "A", kind: "put", key, value: latin1Bytes("x") }).ok();
      recorder.begin({ client: "B", kind: "get", key }).ok(undefined);
      expect(checkHistory(recorder.operations()).verdict).toBe("illegal");
    }
  });

  test("the default clock is the machine's monotonic clock, and advances", () => {
    const before = machineMicros();
    const recorder = new HistoryRecorder();
    recorder.begin({ client: "A", kind: "get", key }).ok(undefined);
    const [operation] = recorder.operations();
    expect(operation!.callTime).toBeGreaterThanOrEqual(before);
    expect(operation!.returnTime).toBeGreaterThan(operation!.callTime);
    expect(operation!.returnTime).toBeLessThan(machineMicros() + 1);
  });

  test("copies the caller's buffers", () => {
    const recorder = new HistoryRecorder();
    const shared = Buffer.from("before");
    recorder.begin({ client: "A", kind: "put", key: shared, value: shared }).ok();
    recorder.begin({ client: "A", kind: "get", key: shared }).ok(shared);
    shared.fill("!");
    const [written, read] = recorder.operations();
    const before = new Uint8Array(Buffer.from("before"));
    expect(written).toMatchObject({ key: before, value: before });
    expect(read).toMatchObject({ key: before, output: before });
    expect(checkHistory(recorder.operations())).toMatchObject({ verdict: "legal", keys: 1 });
  });

  test("an operation can be completed only once", () => {
    const recorder = new HistoryRecorder();
    const handle = recorder.begin({ client: "A", kind: "get", key });
    handle.ok(undefined);
    expect(() => handle.unknown()).toThrow(HistoryError);
    expect(recorder.operations()).toMatchObject([{ outcome: "ok" }]);
  });

  test("enforces maxOperations", () => {
    const recorder = new HistoryRecorder({ maxOperations: 1 });
    recorder.begin({ client: "A", kind: "get", key });
    const more = (): unknown => recorder.begin({ client: "A", kind: "get", key });
    expect(more).toThrow(expect.objectContaining({ code: "FULL" }));
  });
});
