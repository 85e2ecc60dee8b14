import {
  readVarint,
  varintIncomplete,
  varintInvalid,
  type VarintResult,
} from "../../lib/varint.js";
import { Gatherer } from "../frames/gatherer.js";
import { maxGroupDepth, skipField } from "../protobuf/fieldScan.js";
import { RpcError, RpcStatus } from "../status.js";

export function noStreams(): RpcError {
  const text = "the server uses protocol v1, which does not support streams";
  return new RpcError(RpcStatus.UNIMPLEMENTED, text);
}

const found: VarintResult = { value: 0, next: 0 };

/**
 * Reassembles a protocol v1 reply. It has no length prefix, so it is considered complete when the data ends on a field
 * boundary outside any group. No field is scanned twice, however small the chunks are.
 */
export class V1ReplyReader {
  readonly #gathered = new Gatherer();
  /** Position up to which the fields were scanned. */
  #scanned = 0;
  /** Tags of the currently open groups. */
  readonly #open: number[] = [];
  #minBytes = 0;

  /** Lower bound on the size of the current reply, based on its last field. */
  get minBytes(): number {
    return this.#minBytes;
  }

  /** Returns the reply once it is complete, null until then, or undefined if it is malformed. */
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

  /** Returns the end offset of the next field. Group start and end tags count as fields. */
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
