import { expect, test } from "vitest";
import { readSettings } from "../../../kvserver/settings.js";
import { CppNodeAddresses } from "../../../raft/cpp/cppNodeAddresses.js";

test("a C++ node is identified by its address in the config file", async () => {
  const hosts = ["10.0.0.1", "10.0.0.2", "localhost", "fd00::1", "no-such-host.invalid"];
  const addresses = await CppNodeAddresses.of(hosts.map((host) => ({ host })));
  expect(addresses.isNode(0, "10.0.0.1:4711")).toBe(true);
  // An IPv4-mapped address, as reported by a server that listens on IPv6.
  expect(addresses.isNode(0, "::ffff:10.0.0.1:4711")).toBe(true);
  expect(addresses.isNode(2, "127.0.0.1:4711")).toBe(true);
  expect(addresses.isNode(3, "fd00::1:4711")).toBe(true);
  // Another node's address, an unknown address, an unresolvable hostname, and nonexistent nodes.
  expect(addresses.isNode(1, "10.0.0.1:4711")).toBe(false);
  expect(addresses.isNode(0, "10.0.0.3:4711")).toBe(false);
  expect(addresses.isNode(4, "10.0.0.1:4711")).toBe(false);
  expect(addresses.isNode(5, "10.0.0.1:4711")).toBe(false);
  expect(addresses.isNode(-1, "10.0.0.1:4711")).toBe(false);
});

test("loopback addresses match each other, and no other address", async () => {
  const addresses = await CppNodeAddresses.of([{ host: "127.0.1.1" }, { host: "10.0.0.2" }]);
  for (const source of ["127.0.0.1", "::ffff:127.0.0.1", "::1"]) {
    expect(addresses.isNode(0, `${source}:4711`)).toBe(true);
    expect(addresses.isNode(1, `${source}:4711`)).toBe(false);
  }
  expect(addresses.isNode(0, "10.0.0.2:4711")).toBe(false);
});

test("cppSourceAddresses allows additional addresses and subnets", async () => {
  const sources = "192.168.0.7, 172.17.0.0/16,fd00::/8";
  const addresses = await CppNodeAddresses.of([{ host: "10.0.0.1" }], sources);
  for (const source of ["10.0.0.1", "192.168.0.7", "::ffff:172.17.3.4", "fd12::1"])
    expect(addresses.isNode(0, `${source}:4711`)).toBe(true);
  for (const source of ["192.168.0.8", "172.18.0.1", "127.0.0.1", "?"])
    expect(addresses.isNode(0, `${source}:4711`)).toBe(false);
  expect(addresses.isNode(1, "192.168.0.7:4711")).toBe(false);
});

test.each(["node1.example", "10.0.0.1:29016", "10.0.0.0/33", "10.0.0.1,"])(
  "cppSourceAddresses=%s is rejected",
  (value) => {
    const flags = new Map([["cppSourceAddresses", value]]);
    expect(() => readSettings({ fileName: "", options: new Map() }, {}, flags)).toThrow(
      "must be a comma-separated list of IP addresses or CIDR subnets",
    );
  },
);
