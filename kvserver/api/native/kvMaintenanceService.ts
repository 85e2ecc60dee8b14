import type { ClusterService } from "../../../cluster/members/clusterService.js";
import { requireMember } from "../../../cluster/replica/forwarding.js";
import { requireAdmin } from "../../../cluster/replica/replicaParts.js";
import { KvMaintenance, type mprpc } from "../../../proto/index.js";
import type { MprpcController } from "../../../rpc/mprpcController.js";
import { setAlarm } from "../../requests/alarms.js";
import type { ServiceParts } from "../../requests/serviceParts.js";

type Parts = Pick<ServiceParts, "access" | "busyKeys" | "reads"> & {
  readonly cluster: ClusterService;
};

/** Implements the `KvMaintenance` service: see proto/keyValue.proto. */
export class KvMaintenanceService extends KvMaintenance {
  readonly #parts: Parts;
  readonly #holdsSession: (name: Uint8Array) => boolean;

  constructor(parts: Parts, holdsSession: (name: Uint8Array) => boolean) {
    super();
    this.#parts = parts;
    this.#holdsSession = holdsSession;
  }

  override async BusyKeys(
    _request: object,
    controller: MprpcController,
  ): Promise<mprpc.kv.v1.BusyKeysReply.$Properties> {
    const rejection = this.#parts.access.authorizeAdmin("BusyKeys", controller);
    if (rejection !== null) throw rejection;
    return { keys: await this.#parts.busyKeys.count() };
  }

  override async SetAlarm(
    request: mprpc.kv.v1.SetAlarmRequest,
    controller: MprpcController,
  ): Promise<object> {
    await requireAdmin(this.#parts, "SetAlarm", controller);
    await this.#parts.cluster.change("SetAlarm", controller, (now) =>
      setAlarm(now, request, request.is_raised),
    );
    return {};
  }

  override FindHeldSessions(
    { names }: mprpc.kv.v1.SessionNames,
    controller: MprpcController,
  ): mprpc.kv.v1.SessionNames.$Properties {
    requireMember(controller);
    return { names: names.filter(this.#holdsSession) };
  }
}
