/** Compares an imported backup with etcd, by reading both again. */
import { BackupReader } from "../../../cluster/backup/backupReader.js";
import { DataError, type DataContext } from "../../../cluster/backup/dataContext.js";
import { ProgressBar } from "../../../cluster/backup/progressBar.js";
import { toLeaseNumber } from "../../api/etcd/convert.js";
import type { mvccpb } from "../../api/etcd/gen/messages.js";
import type { VersionRecord } from "../../state/snapshotRecords.js";
import { ignoreRecords, StateParser } from "../../state/stateParser.js";
import { encodeDocument } from "../../state/users/accessDocument.js";
import { equalBytes } from "../../../lib/bytes.js";
import { describeKey, type Inventory } from "./copy.js";
import type { EtcdClient } from "./etcdClient.js";
import { listLeases, readAccess, readPages, readRevision } from "./etcdSource.js";

interface CopiedPair extends VersionRecord {
  /** 0 for none, and null if the lease had expired before it was read. */
  readonly lease: bigint | null;
}

/** A key that is in the backup, in etcd, or in both. */
type Match = readonly [copied: CopiedPair | undefined, original: mvccpb.KeyValue | undefined];

/** @throws DataError unless the backup has exactly the keys that etcd had at the imported revision. */
export async function verifyCopy(
  etcd: EtcdClient,
  { revision, keyCount, leases }: Inventory,
  file: string,
  context: DataContext,
): Promise<void> {
  const ids = new Set(leases.map(({ id }) => id));
  const progress = new ProgressBar(context, "verify", keyCount, "keys");
  const copy = readCopy(file, context);
  for await (const [copied, original] of match(copy, readPages(etcd, revision), progress)) {
    const isEqual =
      copied !== undefined &&
      original !== undefined &&
      equalBytes(copied.value, original.value) &&
      BigInt(copied.createRevision) === original.create_revision &&
      BigInt(copied.modRevision) === original.mod_revision &&
      BigInt(copied.version) === original.version &&
      (copied.lease === null ? !ids.has(original.lease) : copied.lease === original.lease);
    if (isEqual) continue;
    throw new DataError(
      `verification failed: ${describeKey((copied ?? original)!.key)} differs from etcd at revision ${revision}; ` +
        `check the members with "etcdctl endpoint hashkv", and import again`,
    );
  }
}

/**
 * Describes each write to etcd that the backup lacks. The expiry of a lease is not such a write: nobody can prevent it,
 * and the lease expires in the new cluster too.
 */
export async function* findLaterWrites(
  etcd: EtcdClient,
  inventory: Inventory,
  file: string,
  context: DataContext,
): AsyncGenerator<string, void, undefined> {
  if (!equalBytes(encodeDocument(await readAccess(etcd)), encodeDocument(inventory.access)))
    yield "users or roles were changed";
  const { revision, keyCount } = await readRevision(etcd);
  const liveLeases = new Set(await listLeases(etcd));
  const copiedLeases = new Set(inventory.leases.map(({ id }) => id));
  for (const id of liveLeases)
    if (!copiedLeases.has(id)) yield `lease ${id.toString(16)} was granted`;
  if (revision === inventory.revision) return;
  const progress = new ProgressBar(context, "find changes", keyCount, "keys");
  const copy = readCopy(file, context);
  for await (const [copied, current] of match(copy, readPages(etcd, revision, true), progress)) {
    if (current === undefined) {
      const { key, lease } = copied!;
      const hasExpired = lease === null || (lease !== 0n && !liveLeases.has(lease));
      if (!hasExpired) yield `${describeKey(key)} was deleted`;
    } else if (current.mod_revision > inventory.revision) {
      yield `${describeKey(current.key)} was ${copied === undefined ? "created" : "modified"}`;
    }
  }
}

/** Yields the backup's keys in order, and verifies its checksums. */
async function* readCopy(file: string, { fs }: DataContext): AsyncGenerator<CopiedPair, void> {
  const leases = [0n];
  const pairs: CopiedPair[] = [];
  const parser = new StateParser({
    ...ignoreRecords,
    lease: ({ id }) => leases.push(toLeaseNumber(id)),
    pair(pair) {
      const [key, value] = [Buffer.from(pair.key), Buffer.from(pair.value)];
      pairs.push({ ...pair, key, value, lease: leases[-pair.reference] ?? null });
    },
  });
  const reader = await BackupReader.open(fs, file);
  try {
    for await (const payload of reader.payloads()) {
      parser.push(payload);
      yield* pairs.splice(0);
    }
    parser.finish();
  } finally {
    await reader.close();
  }
}

/** A merge join by key. */
async function* match(
  copy: AsyncGenerator<CopiedPair, void>,
  pages: AsyncIterable<mvccpb.KeyValue[]>,
  progress: ProgressBar,
): AsyncGenerator<Match, void, undefined> {
  const next = async (): Promise<CopiedPair | undefined> => (await copy.next()).value ?? undefined;
  try {
    let copied = await next();
    for await (const page of pages) {
      for (const original of page) {
        for (; copied && Buffer.compare(copied.key, original.key) < 0; copied = await next())
          yield [copied, undefined];
        const isInBoth = copied !== undefined && equalBytes(copied.key, original.key);
        yield [isInBoth ? copied : undefined, original];
        if (isInBoth) copied = await next();
      }
      progress.advance(page.length);
    }
    for (; copied !== undefined; copied = await next()) yield [copied, undefined];
  } finally {
    progress.clear();
    await copy.return();
  }
}
