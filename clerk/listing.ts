import { getErrorCode } from "../lib/errors.js";
import type { KvEntry, KvReply } from "../proto/keyValue.js";
import type { CallOptions } from "./calls/call.js";
import type { Calls } from "./calls/calls.js";
import { ClerkError, isUnknownRevision } from "./clerkError.js";
import type { ItemSource } from "./itemStream.js";
import { Pages, toHistoryPosition, type RangeToRead, type ReadSource } from "./list.js";
import { countSnapshots, Originals } from "./watch/originals.js";

/** The number of loops for which a Clerk keeps a snapshot. It leaves most of a connection's streams to watches and locks. */
const maxSnapshots = 64;

const abandoned = new FinalizationRegistry<Originals>((originals) => originals.stop());

interface ListingOptions extends CallOptions, ReadSource {
  readonly limit?: number | undefined;
  readonly snapshot?: boolean | undefined;
}

/**
 * The pages of one call of `Namespace.list`. Once the first page's revision has been compacted, a loop resumes at a
 * newer one. `Originals` turns those pages into the snapshot's, unless the option `snapshot` is false.
 */
export class Listing implements ItemSource<KvEntry> {
  /** See `Pages.ageMs`. */
  ageMs: number | undefined;
  readonly #calls: Calls;
  readonly #options: ListingOptions;
  readonly #keepsSnapshot: boolean;
  #pages: Pages;
  #mayResume: boolean;
  /** The first page's revision; 0 until that page has been taken. */
  #firstRevision = 0;
  /** How many more entries the limit allows. */
  #remaining: number;
  #originals: Originals | undefined;
  #isWaiting = false;

  /** @param revision 0 for the latest. */
  constructor(
    calls: Calls,
    reads: readonly RangeToRead[],
    revision: number,
    options: ListingOptions,
  ) {
    this.#calls = calls;
    this.#options = options;
    this.#mayResume = revision === 0;
    this.#keepsSnapshot = options.snapshot !== false;
    this.#remaining = options.limit ?? Infinity;
    this.#pages = this.#openPages(reads, revision);
  }

  async next(): Promise<readonly KvEntry[] | null> {
    if (this.#remaining === 0) return null;
    this.#isWaiting = true;
    const page = await this.#pages.next().catch((error: unknown) => this.#resume(error));
    this.#isWaiting = false;
    if (page === null) return null;
    const { revision, unread, ageMs } = this.#pages;
    this.#firstRevision ||= revision;
    const isResumed = revision !== this.#firstRevision;
    if (!isResumed) this.#originals?.advance(unread);
    if (!isResumed || !this.#keepsSnapshot) this.ageMs = ageMs;
    const found = isResumed ? await this.#adapt(page) : page;
    const entries = found.length > this.#remaining ? found.slice(0, this.#remaining) : found;
    this.#remaining -= entries.length;
    if (unread.length === 0 || this.#remaining === 0) this.end();
    return entries;
  }

  beginCollecting(): void {
    this.#mayResume = false;
    this.#pages.beginCollecting();
  }

  end(): void {
    this.#mayResume = false;
    this.#pages.end();
    this.#originals?.stop();
  }

  #openPages(reads: readonly RangeToRead[], revision: number): Pages {
    const onPage = (reply: KvReply): void => this.#watchIfNeeded(reply);
    return new Pages(this.#calls, reads, revision, this.#options, { readsOwnWrites: true, onPage });
  }

  /** Starts the watch as soon as a page turns out not to be the last, because the loop may take long to ask for it. */
  #watchIfNeeded(reply: KvReply): void {
    if (!this.#mayResume || !this.#keepsSnapshot || this.#originals) return;
    if (this.#firstRevision > 0 && reply.revision !== this.#firstRevision) return;
    const { unread } = this.#pages;
    const { entries = [], more = false } = reply.results[0] ?? {};
    // A loop that is waiting requests the next range at once.
    const isLast =
      entries.length === unread[0]?.limit || (!more && (unread.length < 2 || this.#isWaiting));
    if (isLast || countSnapshots(this.#calls) >= maxSnapshots) return;
    const position = toHistoryPosition(reply);
    this.#originals = new Originals(this.#calls, unread, position, this.#options.signal);
    abandoned.register(this, this.#originals);
  }

  /** Reads the next page at a newer revision. The watch's own comes first, because that needs no wait for the watch. */
  async #resume(error: unknown): Promise<readonly KvEntry[] | null> {
    if (getErrorCode(error) !== "COMPACTED") throw error;
    if (!this.#mayResume) throw adviseLoop(error as ClerkError);
    const watched = this.#originals?.revision ?? 0;
    try {
      if (watched > this.#pages.revision) return await this.#reopen(watched);
    } catch (later) {
      if (!isUnknownRevision(later)) throw later;
    }
    return await this.#reopen(0);
  }

  #reopen(revision: number): Promise<readonly KvEntry[] | null> {
    const { unread, history } = this.#pages;
    // Omitted keys don't count toward the limit, so a small one would skip them in tiny pages.
    this.#pages = this.#openPages(
      unread.map((read) => ({ ...read, limit: 0 })),
      revision,
    );
    this.#pages.history = history;
    return this.#pages.next();
  }

  /** Returns what the loop yields for a page of a newer revision. */
  async #adapt(page: readonly KvEntry[]): Promise<readonly KvEntry[]> {
    // A loop that adds keys must still end. The node could filter too, but might exceed its `maxKeysPerRequest`.
    if (!this.#keepsSnapshot)
      return page.filter(({ createRevision }) => createRevision <= this.#firstRevision);
    const originals = this.#originals;
    if (!originals) throw snapshotLost(`the Clerk had ${maxSnapshots} other unfinished loops`);
    await originals.reach(this.#pages.revision, this.#options);
    if (originals.loss) throw snapshotLost(originals.loss.reason, originals.loss.cause);
    return originals.restore(page, this.#pages.unread);
  }
}

function snapshotLost(reason: string, cause?: unknown): unknown {
  const code = getErrorCode(cause);
  if (code === "CANCELLED" || code === "CLOSED") return cause;
  const advice = "If the entries need not be from one moment, pass `snapshot: false`";
  return new ClerkError(
    "COMPACTED",
    `the list has lost its snapshot, because ${reason}. ${advice}`,
    { cause },
  );
}

function adviseLoop(error: ClerkError): ClerkError {
  const advice = "a `for await` loop without the option `revision` can outlast it";
  return new ClerkError("COMPACTED", `the list's revision has left the history; ${advice}`, error);
}
