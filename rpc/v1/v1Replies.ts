import { RpcError, RpcStatus } from "../api/status.js";
import { tooLarge } from "../frames/framing.js";
import { Gatherer } from "../frames/gatherer.js";
import { maxGroupDepth, skipField } from "../protobuf/fieldScan.js";
import {
  readVarint,
  varintIncomplete,
  varintInvalid,
  type VarintResult,
} from "../../lib/varint.js";

/** The part of a `ClientCall` that is needed here. */
interface WaitingCall {
  readonly stream: object | null;
  complete(bytes: Buffer, start: number, end: number): void;
  failWith(error: unknown, notSent: boolean): void;
}

/** The part of a `CallWindow` that is needed here. */
interface WaitingCalls<Call> {
  readonly count: number;
  forEach(visit: (call: Call) => void): void;
  remove(call: Call): void;
}

export interface V1RepliesOwner {
  /** The server sent no valid reply: nothing further may be read. */
  onGarbage(reason: string): void;
  /** A reply is over the limit: nothing further may be read. */
  onUntrusted(error: RpcError): void;
}

/**
 * Reads the replies of a revision-1 server and ends their calls. A reply does not name its call, so
 * only one call can be waiting.
 */
export class V1Replies<Call extends WaitingCall> {
  readonly #reader = new V1ReplyReader();
  readonly #window: WaitingCalls<Call>;
  readonly #maxReplyBytes: number;
  readonly #owner: V1RepliesOwner;
  #everReplied = false;

  constructor(window: WaitingCalls<Call>, maxReplyBytes: number, owner: V1RepliesOwner) {
    this.#window = window;
    this.#maxReplyBytes = maxReplyBytes;
    this.#owner = owner;
  }

  get everReplied(): boolean {
    return this.#everReplied;
  }

  push(chunk: Buffer): void {
    if (this.#window.count === 0) {
      this.#owner.onGarbage("a reply without a request");
      return;
    }
    const reply = this.#reader.push(chunk);
    if (reply === undefined) this.#owner.onGarbage("a reply that is not a protobuf message");
    else if (this.#reader.minBytes > this.#maxReplyBytes) this.#onOversized();
    else if (reply !== null) this.#onReply(reply);
  }

  /** Ends the connection, because the end of a reply that is not read can't be found. */
  #onOversized(): void {
    this.#everReplied = true;
    const error = tooLarge("reply", this.#reader.minBytes, this.#maxReplyBytes);
    this.#window.forEach((call) => {
      this.#window.remove(call);
      call.failWith(error, false);
    });
    this.#owner.onUntrusted(error);
  }

  #onReply(reply: Buffer): void {
    this.#everReplied = true;
    this.#window.forEach((call) => {
      this.#window.remove(call);
      if (call.stream === null) call.complete(reply, 0, reply.length);
      else call.failWith(noStreams(), false);
    });
  }
}

export function noStreams(): RpcError {
  const text = "the server speaks revision 1, which has no streams";
  return new RpcError(RpcStatus.UNIMPLEMENTED, text);
}

const found: VarintResult = { value: 0, next: 0 };

/**
 * Puts a revision-1 reply together. The wire does not tell its length, so a reply counts as
 * complete when the data ends at the end of a field, outside all groups. No field is scanned twice,
 * however small the pieces are.
 */
export class V1ReplyReader {
  readonly #gathered = new Gatherer();
  /** Position up to which the fields were scanned. */
  #scanned = 0;
  /** The tags of groups that have begun but not ended. */
  readonly #open: number[] = [];
  #minBytes = 0;

  /** The least size that the arriving reply can have, judging by its last field. */
  get minBytes(): number {
    return this.#minBytes;
  }

  /** Returns the reply once it is complete, before that null, and undefined for garbage. */
  push(chunk: Buffer): Buffer | null | undefined {
    this.#gathered.append(chunk, 0, chunk.length, 0);
    const bytes = this.#gathered.view();
    this.#minBytes = bytes.length;
    while (this.#scanned < bytes.length) {
      const next = this.#scanField(bytes);
      if (next === varintIncomplete) return null;
      if (next < 0) return undefined;
      this.#scanned = next;
    }
    if (this.#open.length > 0) return null;
    this.#scanned = 0;
    return this.#gathered.take();
  }

  /** Returns where the next field ends; the beginning and the end of a group count as fields. */
  #scanField(bytes: Buffer): number {
    readVarint(bytes, this.#scanned, bytes.length, found);
    const { value: tag, next } = found;
    if (tag >= 8 && (tag & 7) === 3)
      return this.#open.push(tag) > maxGroupDepth ? varintInvalid : next;
    if (tag >= 8 && (tag & 7) === 4) return this.#open.pop() === tag - 1 ? next : varintInvalid;
    const end = skipField(bytes, this.#scanned, bytes.length);
    if (end === varintIncomplete && (tag & 7) === 2) this.#noteLength(bytes, next);
    return end;
  }

  #noteLength(bytes: Buffer, position: number): void {
    readVarint(bytes, position, bytes.length, found);
    if (found.value >= 0) this.#minBytes = found.next + found.value;
  }
}
