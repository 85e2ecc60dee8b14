import { expect, test } from "vitest";
import {
  decodeAccess,
  encodeAccess,
  encodeWrite,
  getLogTime,
  getWriteOwner,
  decodeWrite,
} from "../../../kvserver/op/entries.js";
import { encodeLeaseEntry, getRenewedLeases } from "../../../kvserver/op/leaseEntry.js";

const hex = (command: Uint8Array): string => Buffer.from(command).toString("hex");
const logTimeMs = 0x1234_5678_9abc;

test("a Lease entry has the documented encoding and round-trips", () => {
  const leases = [Uint8Array.of(0x41), Uint8Array.of(0x42, 0x43)];
  const command = encodeLeaseEntry(logTimeMs, leases);
  expect(hex(command)).toBe("02bc9a785634120141024243");
  expect([getLogTime(command), getRenewedLeases(command)]).toEqual([logTimeMs, leases]);
});

test("a Write entry has the documented encoding and round-trips", () => {
  const request = Uint8Array.of(0x0a, 1, 0x41, 0x10, 7);
  const command = encodeWrite(logTimeMs, Uint8Array.of(0x55, 0x56), request);
  expect(hex(command)).toBe("01bc9a785634120255560a01411007");
  expect(hex(getWriteOwner(command))).toBe("5556");
  expect(getLogTime(command)).toBe(logTimeMs);
  expect(decodeWrite(command)).toMatchObject({ clientId: Uint8Array.of(0x41), requestId: 7 });
});

test("an Access entry has the documented encoding and round-trips", () => {
  const document = Uint8Array.of(0x0a, 0);
  const command = encodeAccess(logTimeMs, 0x0102_0304_0506, document);
  expect(hex(command)).toBe("03bc9a785634120605040302010a00");
  expect(getLogTime(command)).toBe(logTimeMs);
  expect(decodeAccess(command)).toEqual({ expected: 0x0102_0304_0506, document });
});
