import { describe, expect, test } from "vitest";
import { ConfigError, MprpcConfig } from "../../config/index.js";
import { environmentName } from "../../config/settings.js";
import { kvDefaults, kvNodeDefaults } from "../../kvserver/options.js";
import { allSettings, readSettings } from "../../kvserver/settings.js";
import { raftDefaults } from "../../raft/options.js";
import { storageDefaults } from "../../raft/persister/options.js";
import { rpcDefaults } from "../../rpc/options.js";

function list(...options: string[]): MprpcConfig {
  const text = ["node0ip=127.0.0.1", "node0port=29016", ...options].join("\n");
  return MprpcConfig.parse(text, "nodes.conf");
}

describe("settings", () => {
  test("are empty by default", () => {
    expect(readSettings(list())).toEqual({ rpc: {}, raft: {}, storage: {}, replica: {}, node: {} });
  });

  test("are read from the config file and grouped", () => {
    const config = list(
      "heartbeatMs=100",
      "minElectionTimeoutMs=1000",
      "maxElectionTimeoutMs=2000",
      "commandCodec=boost",
      "snapshotLogBytes=-1",
      "trailingEntries=0",
      "segmentBytes=1048576",
      "maxConnections=5",
    );
    expect(readSettings(config)).toEqual({
      rpc: { maxConnections: 5 },
      raft: { heartbeatMs: 100, minElectionTimeoutMs: 1000, maxElectionTimeoutMs: 2000 },
      storage: { segmentBytes: 1_048_576 },
      replica: { commandCodec: "boost", snapshotLogBytes: -1, trailingEntries: 0 },
      node: {},
    });
  });

  test("may be booleans or strings", () => {
    const { replica, node } = readSettings(list("plaintextPeers=true", "v1User=old"));
    expect([replica.v1User, node.plaintextPeers]).toEqual(["old", true]);
    expect(readSettings(list("plaintextPeers=false")).node.plaintextPeers).toBe(false);
  });

  test("a flag overrides the environment, which overrides the config file", () => {
    const config = list("heartbeatMs=10");
    const environment = { KV_HEARTBEAT_MS: "20" };
    const flags = new Map([["heartbeatMs", "30"]]);
    expect(readSettings(config).raft.heartbeatMs).toBe(10);
    expect(readSettings(config, environment).raft.heartbeatMs).toBe(20);
    expect(readSettings(config, environment, flags).raft.heartbeatMs).toBe(30);
    expect(readSettings(config, { KV_HEARTBEAT_MS: "" }).raft.heartbeatMs).toBe(10);
    expect(environmentName("minElectionTimeoutMs")).toBe("KV_MIN_ELECTION_TIMEOUT_MS");
  });

  test.each(["backupDir", "etcdCertFile", "etcdKeyFile", "etcdTrustedCaFile"])(
    "reject a %s that starts with a quote",
    (key) => {
      const problem = `${key}: the path "/srv/x" starts with a quote: write it without quotes`;
      expect(() => readSettings(list(`${key}="/srv/x"`))).toThrow(`nodes.conf:3: ${problem}`);
      expect(() => readSettings(list(), { [environmentName(key)]: '"/srv/x"' })).toThrow(problem);
      expect(() => readSettings(list(), {}, new Map([[key, "'x'"]]))).toThrow(
        "starts with a quote",
      );
    },
  );

  test("accept a quote elsewhere", () => {
    const { node } = readSettings(list(`backupDir=./"bob's"`, `clusterName="a"`));
    expect(node).toEqual({ backupDir: `./"bob's"`, clusterName: '"a"' });
  });

  test("accept their defaults and are documented", () => {
    const all = {
      ...rpcDefaults,
      ...raftDefaults,
      ...storageDefaults,
      ...kvDefaults,
      ...kvNodeDefaults,
      v1User: "somebody",
      backupDir: "backups",
      etcdCertFile: "tls.crt",
      etcdKeyFile: "tls.key",
      etcdTrustedCaFile: "ca.crt",
      etcdCors: "*",
      clusterId: "0".repeat(32),
      clusterName: "staging",
      cppSourceAddresses: "10.0.0.0/8",
    };
    const explained = Object.entries(all).filter(([key]) => allSettings.has(key));
    expect(explained).toHaveLength(45);
    const groups = readSettings(list(...explained.map(([key, value]) => `${key}=${value}`)));
    expect(Object.assign({}, ...Object.values(groups))).toEqual(Object.fromEntries(explained));
  });

  test.each([
    [
      "heartbeatMs=fast",
      'nodes.conf:3: heartbeatMs is "fast"; it must be an integer from 1 to 60000',
    ],
    ["heartbeatMs=0", 'heartbeatMs is "0"; it must be'],
    ["heartbeatMs=2.5", 'heartbeatMs is "2.5"; it must be'],
    ["heartbeatMs=1e3", 'heartbeatMs is "1e3"; it must be'],
    ["snapshotLogBytes=-2", "it must be an integer from 1 to 1099511627776, or -1"],
    ["commandCodec=json", 'commandCodec is "json"; it must be one of compact, boost'],
    ["minElectionTimeoutMs=50", "nodes.conf:3: minElectionTimeoutMs (50) must be more than twice"],
    ["heartbeatMs=500", "nodes.conf:3: minElectionTimeoutMs (1000) must be more than twice"],
    ["maxElectionTimeoutMs=300", "nodes.conf:3: maxElectionTimeoutMs (300) must be more than"],
    ["maxRequestBytes=60000", "nodes.conf:3: maxRequestBytes (60000) must be from 66048"],
    ["maxRequestBytes=33554432", "maxRequestBytes (33554432) must be from 66048"],
    ["diskReserveBytes=65536", "must be 0 or at least twice segmentBytes (16777216)"],
    ["plaintextPeers=yes", 'nodes.conf:3: plaintextPeers is "yes"; it must be one of false, true'],
    ["colour=red", "nodes.conf:3: unknown setting colour"],
    ["maxInflightAppends=9", "nodes.conf:3: unknown setting maxInflightAppends"],
  ])("that are invalid are rejected with file and line: %s", (option, message) => {
    expect(() => readSettings(list(option))).toThrow(ConfigError);
    expect(() => readSettings(list(option))).toThrow(message);
  });

  test.each([
    ["readMode=lease", "readMode must be readIndex with commandCodec=boost"],
    ["heartbeatMs=120", "heartbeatMs (120) must be at most 100 with commandCodec=boost"],
  ])("that C++ nodes don't support are rejected with commandCodec=boost: %s", (option, message) => {
    expect(() => readSettings(list(option))).not.toThrow();
    expect(() => readSettings(list(option, "commandCodec=boost"))).toThrow(message);
  });

  test("are rejected with the name of the environment variable or flag", () => {
    expect(() => readSettings(list(), { KV_HEARTBEAT_MS: "x" })).toThrow(
      /^KV_HEARTBEAT_MS: heartbeatMs is "x"; it must be/,
    );
    expect(() => readSettings(list(), {}, new Map([["heartbeatMs", "x"]]))).toThrow(
      /^--set: heartbeatMs is "x"/,
    );
    expect(() => readSettings(list(), {}, new Map([["colour", "red"]]))).toThrow(
      "--set: unknown setting colour",
    );
  });
});

test("the election timeout defaults to etcd's, except with C++ nodes", () => {
  const text = "node0ip=127.0.0.1\nnode0port=1\nmaxElectionTimeoutMs=200\n";
  const check = (line: string) => () => readSettings(MprpcConfig.parse(text + line, "nodes.conf"));
  expect(check("")).toThrow("minElectionTimeoutMs (1000)");
  expect(check("commandCodec=boost")).toThrow("minElectionTimeoutMs (300)");
});
