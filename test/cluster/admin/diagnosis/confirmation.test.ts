import { expect, test } from "vitest";
import type { Finding } from "../../../../cluster/admin/apiTypes.js";
import { pollUntilConfirmed } from "../../../../cluster/admin/diagnosis/confirmation.js";
import { VirtualEnvironment } from "../../../support/virtualClock.js";

/** Parses findings such as "no-leader, node-down 2". */
const parse = (text: string) =>
  text.split(", ").flatMap((name) => {
    const [id, node] = name.split(" ");
    return id ? [{ id, ...(node && { node: Number(node) }) } as Finding] : [];
  });

test.each([
  ["a healthy cluster", "", [""]],
  ["a problem that no other node is blamed for", "", ["disk-full 1"]],
  ["a leader change", "", ["no-leader", ""]],
  ["a leader change whose followers respond late", "", ["no-leader", "node-stalled 1", ""]],
  ["a node's return", "node-down 2", ["links-broken", ""]],
  ["a real loss", "", ["no-leader, node-down 1", "no-leader, node-down 1"]],
  ["a known problem", "node-down 2", ["node-down 2"]],
  ["the same problem of another node", "node-down 2", ["node-down 1", "node-down 1"]],
  ["problems that keep changing", "", ["node-down 0", "node-down 1", "node-down 2"]],
])("%s is reported as of the last of its polls", async (_name, known, polls) => {
  const environment = new VirtualEnvironment();
  const timesMs: number[] = [];
  const poll = async () => ({ findings: parse(polls[timesMs.push(environment.now()) - 1]!) });
  const confirmed = pollUntilConfirmed(environment, poll, parse(known));
  await environment.advance(5_000);
  expect(await confirmed).toEqual({ findings: parse(polls.at(-1)!) });
  expect(timesMs).toEqual(polls.map((_, at) => 600 * at));
});
