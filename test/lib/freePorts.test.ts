import { expect, test } from "vitest";
import { freePorts } from "../../lib/freePorts.js";

test("no node gets the admin port or the etcd port of another", async () => {
  const ports = (await freePorts(300)).flatMap((port) => [port, port + 1_000, port + 2_000]);
  expect(new Set(ports).size).toBe(900);
});
