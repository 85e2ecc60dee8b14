import { expect, it } from "vitest";
import { diagnose } from "../../../cluster/admin/diagnosis/diagnosis.js";
import { Trends } from "../../../cluster/admin/trends.js";
import { createStatuses } from "./status.js";

it("lists what is already full or expired first, without duplicates", () => {
  const atMs = Date.UTC(2030, 0, 1);
  const ends = { certificateExpiresAtMs: atMs - 1, caExpiresAtMs: atMs + 1 };
  const nodes = createStatuses(4, {}, { diskIsLow: true }, ends, "CERT_HAS_EXPIRED");
  const forecasts = new Trends().forecasts({ atMs, nodes }, diagnose(nodes, atMs).findings);
  expect(forecasts.filter((one) => one.atMs !== null).map((one) => [one.what, one.atMs])).toEqual([
    ["The certificate of node 3 has expired", atMs],
    ["The certificate of node 2 has expired", atMs],
    ["The disk of node 1 is full", atMs],
    ["The CA certificate of node 2 expires", atMs + 1],
  ]);
  expect(forecasts.filter(({ what }) => what === "The disk of node 1 is full")).toHaveLength(1);
});
