/** A log under test. The entries of one `write` share an fsync. */
export interface Store {
  readonly name: string;
  /** Opens an empty log in its own directory. */
  open(directory: string): Promise<void>;
  /** Appends entries; resolves when they are durable. */
  write(entries: readonly Uint8Array[]): Promise<void> | void;
  close(): Promise<void> | void;
}
