/** Converts the state of an etcd cluster to a backup file. */
import { DataError, type DataContext } from "../../../cluster/backup/dataContext.js";
import { ProgressBar } from "../../../cluster/backup/progressBar.js";
import type { BackupSource } from "../../../cluster/backup/writeBackup.js";
import { toLeaseId } from "../../api/etcd/convert.js";
import type { mvccpb } from "../../api/etcd/gen/messages.js";
import { checkAndEncodeDocument } from "../../api/native/accessChange.js";
import { kvFormat } from "../kvFormat.js";
import { kvDefaults } from "../../options.js";
import { createSecretId, Passwords } from "../../requests/passwords.js";
import { noRetention } from "../../state/log/historyEntry.js";
import {
  encodeAccessRecord,
  encodeHeader,
  encodeLease,
  encodeVersion,
} from "../../state/snapshotRecords.js";
import type { AccessDocument } from "../../state/users/accessDocument.js";
import { realEnvironment } from "../../../lib/environment.js";
import { getErrorMessage } from "../../../lib/errors.js";
import { quoteKey } from "../../../lib/escape.js";
import { replicated } from "../../../proto/limits.js";
import { firstVersion, nativeVersion } from "../../../raft/core/index.js";
import type { EtcdClient } from "./etcdClient.js";
import {
  checkPassword,
  listLeases,
  readAccess,
  readLeases,
  readPages,
  readRevision,
  type EtcdLease,
} from "./etcdSource.js";

/** All that an import holds in memory: everything but the keys. */
export interface Inventory {
  /** The revision at which the keys are read. */
  readonly revision: number;
  readonly keyCount: number;
  readonly leases: readonly EtcdLease[];
  /** As read from etcd, so without passwords. */
  readonly access: AccessDocument;
  /** `access` with the known passwords. */
  readonly encodedAccess: Uint8Array;
}

/** The reference of a private lease that is already due: see `LeaseSnapshot.referenceTo`. */
const expiredLease = 1;

/** @param passwords by user name. */
export async function readInventory(
  etcd: EtcdClient,
  passwords: ReadonlyMap<string, string>,
  context: DataContext,
): Promise<Inventory> {
  const access = await readAccess(etcd);
  const encodedAccess = await addPasswords(etcd, access, passwords);
  // The revision comes first, so that the lease of each key is either listed or has expired.
  const { revision, keyCount } = await readRevision(etcd);
  const ids = await listLeases(etcd);
  const progress = new ProgressBar(context, "read", ids.length, "leases");
  const leases = await readLeases(etcd, ids, () => progress.advance(1)).finally(() =>
    progress.clear(),
  );
  return { revision, keyCount, leases, access, encodedAccess };
}

async function addPasswords(
  etcd: EtcdClient,
  { roles, users }: AccessDocument,
  passwords: ReadonlyMap<string, string>,
): Promise<Uint8Array> {
  const hasher = new Passwords(realEnvironment);
  const entries = new Map(users.map((user) => [user.name, user]));
  for (const [name, password] of passwords) {
    if ((await checkPassword(etcd, name, password)) === "invalid")
      throw new DataError(`etcd rejects the password of user "${name}": correct or remove it`);
    const user = entries.get(name);
    if (user === undefined) continue;
    const secret = await hasher.createSecret(createSecretId(), password, false);
    entries.set(name, { ...user, secrets: [secret] });
  }
  try {
    return checkAndEncodeDocument(new Map(roles.map((role) => [role.name, role])), entries);
  } catch (error) {
    throw new DataError(`${getErrorMessage(error)}: change this in etcd, and import again`);
  }
}

/** Streams etcd's state in snapshot encoding. Its log time is 0, so a lease's deadline is its remaining time. */
export function toBackupSource(etcd: EtcdClient, inventory: Inventory): BackupSource {
  const references = new Map(inventory.leases.map(({ id }, at) => [id, -(at + 1)])).set(0n, 0);
  return {
    format: kvFormat,
    meta: { index: 1, term: 1 },
    revokedCertificates: [],
    file: "etcd",
    size: inventory.keyCount,
    unit: "keys",
    async *chunks(progress) {
      yield* encodeInventory(inventory);
      for await (const page of readPages(etcd, inventory.revision)) {
        yield Buffer.concat(
          page.map((pair) => encodePair(pair, references.get(pair.lease) ?? expiredLease)),
        );
        progress.advance(page.length);
      }
    },
  };
}

function* encodeInventory(inventory: Inventory): Generator<Uint8Array> {
  const { revision, keyCount, leases, encodedAccess: document } = inventory;
  const hasAccess = document.length > 0;
  yield encodeHeader({
    logTimeMs: 0,
    sessionCount: 0,
    keyCount,
    hasAccess,
    clusterVersion: { ...firstVersion, version: nativeVersion },
    revision,
    compactedRevision: revision,
    retention: noRetention,
    leaseCount: leases.length,
    changeCount: 0,
  });
  if (hasAccess) yield encodeAccessRecord({ revision: 1, document });
  // etcd does not record who granted a lease.
  for (const { id, ttlMs, remainingMs } of leases)
    yield encodeLease({ id: toLeaseId(id), owner: "", ttlMs, deadlineMs: remainingMs });
}

function encodePair(pair: mvccpb.KeyValue, reference: number): Uint8Array {
  const { key, value } = pair;
  if (key.length > kvDefaults.maxKeyBytes || value.length > replicated.maxValueBytes) {
    const limits = `${kvDefaults.maxKeyBytes} bytes per key and ${replicated.maxValueBytes} per value`;
    throw new DataError(`${describeKey(key)} exceeds the limits of ${limits}: delete it in etcd`);
  }
  return encodeVersion({
    key,
    value,
    createRevision: Number(pair.create_revision),
    modRevision: Number(pair.mod_revision),
    version: Number(pair.version),
    reference,
  });
}

export function describeKey(key: Uint8Array): string {
  return `key ${quoteKey(key)}`;
}
