/**
 * Alarms that an administrator raises, as in etcd. They are part of the member list, which the leader consults before it
 * appends a write, so an alarm affects exactly the writes that would follow it in the log.
 */

import { preconditionError, RequestError } from "../../cluster/requestError.js";
import type { Txn } from "../../proto/keyValue.js";
import type { Alarm, Members } from "../../raft/core/index.js";
import type { VersionedStore } from "../mvcc/versionedStore.js";
import { listOperations, operationRules } from "../state/log/operationRules.js";
import { noKeys } from "../state/users/keyRanges.js";

/** The most severe first. */
const alarmTypes = ["CORRUPT", "NOSPACE"] as const;
type AlarmType = (typeof alarmTypes)[number];
const maxAlarms = 64;

/** Returns the most severe alarm type that is raised. */
export function findAlarm({ alarms }: Members): AlarmType | undefined {
  return alarms && alarmTypes.find((type) => alarms.some((alarm) => alarm.type === type));
}

/** Returns the next member list, or `current` if nothing changes. @throws RpcError if the alarm can't be raised. */
export function setAlarm(current: Members, { type, source }: Alarm, isRaised: boolean): Members {
  const { alarms: old = [], ...rest } = current;
  const others = old.filter((alarm) => alarm.type !== type || alarm.source !== source);
  if (isRaised === others.length < old.length) return current;
  if (!isRaised) return others.length === 0 ? rest : { ...rest, alarms: others };
  if (!alarmTypes.includes(type as AlarmType) || !/^\d{0,20}$/.test(source))
    throw RequestError.of("invalid", "an alarm must be CORRUPT or NOSPACE, with a numeric source");
  if (old.length === maxAlarms)
    throw preconditionError(`${maxAlarms} alarms are raised already: clear some first`);
  return { ...rest, alarms: [...old, { type, source }] };
}

/** Returns the error for a write that the alarm rejects, or null. */
export function checkAlarm(type: AlarmType, write: Txn, data: VersionedStore): RequestError | null {
  const text = `an administrator has raised the ${type} alarm: clear it with "etcdctl alarm disarm"`;
  if (type === "CORRUPT") return RequestError.of("corrupt", text);
  // Passing `noKeys` as the readable keys makes every put count as adding data, even one that shrinks a value.
  const addsData = listOperations(write).some((operation) =>
    operationRules[operation.kind].addsData(operation, data, noKeys),
  );
  return addsData ? RequestError.of("storageFull", text) : null;
}
