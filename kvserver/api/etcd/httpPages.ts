/** etcd's HTTP endpoints besides the JSON gateway: its version, health checks and metrics. */

import { authenticateBasic, requireFullStatus } from "../../../cluster/admin/http/httpAuth.js";
import { getErrorMessage } from "../../../lib/errors.js";
import { findMember } from "../../../raft/core/index.js";
import type { HttpPage } from "../../../rpc/grpc/index.js";
import { HttpError } from "../../../rpc/http/httpError.js";
import type { MprpcController } from "../../../rpc/mprpcController.js";
import { etcdClusterVersion, etcdVersion, type Backend } from "./backend.js";
import { etcdserverpb as pb } from "./gen/messages.js";

/** Returns what is wrong, or null. */
type Check = (controller: MprpcController) => Promise<string | null> | string | null;

/** Only the metrics require authentication, so that load balancers and the kubelet can use the rest. */
export function createHttpPages(
  backend: Backend,
  getMetrics: () => Promise<string>,
  checkReady: Check,
): Record<string, HttpPage> {
  const { raft } = backend;
  const serializable_read: Check = (controller) => checkRead(backend, true, controller);
  return {
    "/version": () => ({
      etcdserver: etcdVersion,
      etcdcluster: etcdClusterVersion,
      storage: etcdClusterVersion,
    }),
    "/health": (query, controller) => getHealth(backend, query, controller),
    ...createProbePages("/livez", {
      // Pass while the state is loading. A failed check could get the node restarted, and the loading would start over.
      serializable_read: (controller) =>
        backend.kvServer.loading === "" ? serializable_read(controller) : null,
    }),
    ...createProbePages("/readyz", {
      data_corruption: () =>
        listAlarmNames(backend).includes("CORRUPT") ? "alarm activated: CORRUPT" : null,
      serializable_read,
      linearizable_read: async (controller) =>
        (await checkRead(backend, false, controller)) ?? checkReady(controller),
      non_learner: () =>
        findMember(raft.committedMembers, raft.id)?.role === "learner"
          ? "this member is a learner"
          : null,
    }),
    "/metrics": async (_, controller) => {
      await authorizeMetrics(backend, controller);
      return getMetrics();
    },
  };
}

async function getHealth(backend: Backend, query: URLSearchParams, controller: MprpcController) {
  const alarm = listAlarmNames(backend).find((name) => !query.getAll("exclude").includes(name));
  if (alarm !== undefined) throw unhealthy(`ALARM ${alarm}`);
  const isSerializable = query.get("serializable") === "true";
  if (!isSerializable && backend.raft.leaderId === undefined) throw unhealthy("RAFT NO LEADER");
  const problem = await checkRead(backend, isSerializable, controller);
  if (problem !== null) throw unhealthy(`RANGE ERROR:${problem}`);
  return { health: "true", reason: "" };
}

function unhealthy(reason: string): HttpError {
  return new HttpError(503, JSON.stringify({ health: "false", reason }));
}

/** Creates a page in the format of Kubernetes' probes that runs all checks, and one below it for each check. */
function createProbePages(path: string, checks: Record<string, Check>): Record<string, HttpPage> {
  const run = async (names: string[], query: URLSearchParams, controller: MprpcController) => {
    let [report, isOk] = ["", true];
    for (const name of names) {
      const problem = await checks[name]!(controller);
      report += problem === null ? `[+]${name} ok\n` : `[-]${name} failed: ${problem}\n`;
      isOk &&= problem === null;
    }
    if (!isOk) throw new HttpError(503, report);
    return `${query.has("verbose") ? report : ""}ok\n`;
  };
  const names = Object.keys(checks);
  const pages: Record<string, HttpPage> = {};
  pages[path] = (query, controller) => {
    const included = names.filter((name) => !query.getAll("exclude").includes(name));
    return run(included, query, controller);
  };
  for (const name of names)
    pages[`${path}/${name}`] = (query, controller) => run([name], query, controller);
  return pages;
}

function listAlarmNames(backend: Backend): string[] {
  return backend.listAlarms().map(({ alarm }) => pb.AlarmType[alarm]);
}

/** Reads no keys, as the node itself. */
async function checkRead(backend: Backend, isSerializable: boolean, controller: MprpcController) {
  const { loading } = backend.kvServer;
  if (loading !== "") return `the node is ${loading}`;
  try {
    await backend.readNoKeys(controller, isSerializable);
    return null;
  } catch (error) {
    return getErrorMessage(error);
  }
}

/** Applies the rule of the admin port. Prometheus can't renew a token, so a password is accepted too. */
async function authorizeMetrics({ kvServer }: Backend, controller: MprpcController) {
  const { origin } = controller;
  const login = await authenticateBasic(controller, kvServer.access);
  const user = kvServer.access.getUserForStatus({
    ...origin,
    principal: login ?? origin.principal,
  });
  if (user.rejection !== null) throw new HttpError(401, user.rejection.message);
  requireFullStatus(user.statusDetail);
}
