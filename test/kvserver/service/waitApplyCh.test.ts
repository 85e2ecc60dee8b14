import { expect, test } from "vitest";
import { WaitApplyCh } from "../../../kvserver/service/waitApplyCh.js";

/** Creates a WaitApplyCh and records its waiter callbacks. */
function watched() {
  const channel = new WaitApplyCh<string>();
  const reported: string[] = [];
  return {
    channel,
    reported,
    wait: (index: number, term: number) =>
      channel.add(index, {
        term,
        applied: (result) => reported.push(`${index} ${result}`),
        lost: () => reported.push(`${index} lost`),
      }),
  };
}

test("a waiter gets the result of its entry once", () => {
  const { channel, reported, wait } = watched();
  wait(5, 2);
  wait(6, 2);
  channel.applied(5, 2, "five");
  channel.applied(6, 2, "six");
  channel.applied(6, 2, "again");
  expect(reported).toEqual(["5 five", "6 six"]);
});

test("a waiter fails when another leader's entry is applied at its index", () => {
  const { channel, reported, wait } = watched();
  wait(5, 2);
  channel.applied(5, 3, "another's");
  expect(reported).toEqual(["5 lost"]);
});

test("waiters fail when a snapshot skips their entries", () => {
  const { channel, reported, wait } = watched();
  wait(5, 2);
  wait(6, 2);
  wait(9, 2);
  channel.applied(9, 2, "nine");
  expect(reported).toEqual(["5 lost", "6 lost", "9 nine"]);
});

test("entries without a waiter have no effect", () => {
  const { channel, reported, wait } = watched();
  channel.applied(1, 1, "one");
  wait(7, 1);
  channel.applied(2, 1, "two");
  channel.applied(7, 1, "seven");
  channel.applied(8, 1, "eight");
  expect(reported).toEqual(["7 seven"]);
});

test("loseAll fails every waiter, and their indexes can be reused", () => {
  const { channel, reported, wait } = watched();
  wait(5, 2);
  wait(6, 2);
  channel.loseAll();
  wait(5, 4);
  channel.applied(5, 4, "again");
  expect(reported).toEqual(["5 lost", "6 lost", "5 again"]);
});

test("holds thousands of waiters", () => {
  const { channel, reported, wait } = watched();
  const waiters = 5_000;
  for (let index = 1; index <= waiters; index++) wait(index, 1);
  for (let index = 1; index <= waiters; index++) channel.applied(index, 1, "done");
  expect(reported).toEqual(Array.from({ length: waiters }, (_, at) => `${at + 1} done`));
});
