import { expect, test } from "vitest";
import { SkipList } from "../../../../kvserver/skipList.js";
import { latin1Bytes } from "../../bytes.js";
import { ChangeLog, type Replica } from "./changeLog.js";

const replica = (): Replica & { readonly data: SkipList } => {
  const data = new SkipList(null, 0);
  data.enableRevisions();
  return { data, leases: { getId: () => latin1Bytes("") } };
};

const write = ({ data }: { data: SkipList }, key: string, value: string): void => {
  data.put(latin1Bytes(key), latin1Bytes(value));
  data.commit();
};

test("follows several replicas and reconstructs the state at each revision", () => {
  const log = new ChangeLog();
  const [first, second] = [replica(), replica()];
  for (const value of ["2", "3"]) {
    write(first, "a", value);
    log.follow(first);
  }
  write(second, "a", "2");
  log.follow(second);
  const valuesAt = (revision: number): string[] =>
    [...log.stateAt(revision).values()].map(({ value }) => Buffer.from(value).toString());
  expect([1, 2, 3].map(valuesAt)).toEqual([[], ["2"], ["3"]]);
});

test("rejects a replica that has diverged", () => {
  const log = new ChangeLog();
  const [first, second] = [replica(), replica()];
  write(first, "a", "2");
  log.follow(first);
  write(second, "a", "3");
  expect(() => log.follow(second)).toThrow("two replicas differ at revision 2");
});

test("rejects a gap in the observed revisions", () => {
  const log = new ChangeLog();
  const { data, leases } = replica();
  write({ data }, "a", "2");
  log.follow({ data, leases });
  for (const value of ["3", "4", "5"]) write({ data }, "a", value);
  expect(() => new ChangeLog().follow({ data, leases })).toThrow("revision 5 follows 1");
  expect(() => log.follow({ data, leases })).toThrow("revision 5 follows 2");
});
