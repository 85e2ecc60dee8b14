/** The data is not a snapshot, is truncated, or contains invalid values. */
export class SnapshotFormatError extends Error {
  override readonly name = "SnapshotFormatError";
  readonly code = "ERR_SNAPSHOT_FORMAT";
}
