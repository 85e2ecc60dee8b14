// Implements `npm run bench -- NAME` and `npm run soak -- NAME`. Additional arguments are passed to the command.

import { spawnSync } from "node:child_process";

const tool = (file, flags = "") => `node tools/build.mjs tools && node ${flags} build/${file}.js`;
const vitest = (variable, value, command) =>
  `npm run -s build:if-stale && ${variable}=\${${variable}:-${value}} ${command}`;

const groups = {
  bench: {
    report: [
      `npm run -s build:if-stale && ${tool("tools/bench/report/main")}`,
      "compares with etcd, Redis, SQLite, Deno KV and gRPC, and writes docs/evidence/performance.md",
    ],
    compare: [
      `npm run -s build:if-stale && ${tool("tools/bench/compare")}`,
      "this checkout against another one",
    ],
    calls: [
      `npm run -s build:if-stale && ${tool("tools/bench/calls/main")}`,
      "typed JSON, generated code, start-up and other calls of applications",
    ],
    sim: [tool("test/sim/speed", "--max-semi-space-size=64"), "simulated seconds per real second"],
  },
  soak: {
    thorough: [vitest("THOROUGH", 1, "vitest run"), "all tests, with more seeds and cases"],
    storage: [
      vitest("STORAGE_PROOF", "full", "vitest run test/raft/persister/proof"),
      "every crash point, I/O error and corruption of a data directory",
    ],
    endurance: [
      `npm run -s build:if-stale && ${tool("tools/bench/endurance/main")}`,
      "an hour of steady load on embedded nodes, whose resource use must level off",
    ],
    month: [
      `npm run -s build:if-stale && ${tool("tools/bench/month/main")}`,
      "ten minutes of deployments, crashes and a full store, as a web application's users see them",
    ],
    fuzz: [
      tool("test/rpc/fuzz/main", "--expose-gc"),
      "sends a million malformed messages to a server",
    ],
    cost: [
      vitest(
        "COST_RUNS",
        20,
        "COST_CALLS=${COST_CALLS:-300} vitest run --reporter verbose test/system/security/cost/cost.slow.test.ts",
      ),
      "sends expensive requests to every method, and counts work and memory",
    ],
    kill: [
      vitest("KILLS", 100, "vitest run test/system/processes/killLoop.slow.test.ts"),
      "kills nodes under load",
    ],
    members: [
      vitest("MEMBER_ROUNDS", 3, "vitest run test/system/processes/replaceAll.slow.test.ts"),
      "replaces every node under load",
    ],
    network: [
      vitest("NETWORK_FAULTS", 100, "unshare --net vitest run --mode netns"),
      "packet loss, delay and partitions in network namespaces (requires root)",
    ],
    rpc: [
      vitest("SOAK_SECONDS", 600, "vitest run test/rpc/soak.test.ts"),
      "drops connections during calls",
    ],
    interop: [
      vitest(
        "INTEROP_SECONDS",
        240,
        "sh test/system/interop/run.sh test/system/interop/soak.interop.ts",
      ),
      "clusters with C++ nodes under load and faults",
    ],
  },
};

const [group, name = "--help", ...args] = process.argv.slice(2);
if (!Object.hasOwn(groups[group], name)) {
  console.log(`usage: npm run ${group} -- NAME [options]\n`);
  for (const [key, [, description]] of Object.entries(groups[group]))
    console.log(`  ${key.padEnd(13)}${description}`);
  process.exit(name === "--help" ? 0 : 2);
}
// Ignore SIGINT: the child receives it too, and needs time to stop its nodes.
process.on("SIGINT", () => {});
const script = `${groups[group][name][0]} "$@"`;
process.exitCode = spawnSync("sh", ["-c", script, name, ...args], { stdio: "inherit" }).status ?? 1;
