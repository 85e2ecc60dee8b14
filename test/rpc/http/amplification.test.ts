import { expect, test } from "vitest";
import { checkHead, readHead } from "../../../rpc/grpc/grpcHeaders.js";
import { start } from "./support.js";

const withValues = (count: number) => readHead(["x-bin", ",".repeat(count - 1)]);

test("joined binary values count toward the limit on entries, and are not split beyond it", () => {
  expect(checkHead(withValues(128))).toBeNull();
  expect(checkHead(withValues(129))).toMatchObject({ code: "RESOURCE_EXHAUSTED" });
  expect(withValues(4_000).metadata()).toHaveLength(2 * 129);
});

test("the response to an unknown path does not echo all of it", async () => {
  const { url } = await start();
  const response = await fetch(`${url}/${"a".repeat(10_000)}`);
  expect(response.status).toBe(404);
  expect((await response.text()).length).toBeLessThan(1_000);
});
