/**
 * Limits a reply's metadata and status by the same rules on every transport. Sizes are those of HTTP/2 header lists, the
 * largest encoding, so whatever passes also fits in an mprpc header.
 */

import { isUint8Array } from "node:util/types";
import { decodeErrorInfo, encodeErrorInfo, errorInfoType } from "../errorInfo.js";
import { checkEntryCount, noFields, type MetadataFields } from "../metadata.js";
import { MprpcController } from "../mprpcController.js";
import { rpcLimits } from "../options.js";
import { getReason, RpcError, RpcStatus, type CallStatus, type ErrorDetail } from "../status.js";

/** What each header costs in addition to its name and value (RFC 9113, section 6.5.2). */
const bytesPerHeader = 32;
/** Reserved for the transport's own headers, such as `content-type` and `grpc-status`. */
const transportBytes = 384;
/** An upper bound on the framing and type URL prefix of one error detail. */
const bytesPerDetail = 32;
const maxErrorTextLength = 1024;

/**
 * Returns `fields`.
 * @throws RpcError if they exceed `maxHeaderBytes` or `maxHeaderEntries`.
 */
export function checkMetadata(fields: MetadataFields, maxHeaderBytes: number): MetadataFields {
  const error = fields.length === 0 ? null : findExcess(fields, maxHeaderBytes);
  if (error !== null) throw error;
  return fields;
}

function findExcess(fields: MetadataFields, maxBytes: number): RpcError | null {
  const tooMany = checkEntryCount(fields);
  if (tooMany !== null) return replyTooLarge(tooMany.message);
  const bytes = transportBytes + measureMetadata(fields);
  if (bytes <= maxBytes) return null;
  return replyTooLarge(`the reply header is ${bytes} bytes; maxHeaderBytes is ${maxBytes}`);
}

function replyTooLarge(text: string): RpcError {
  return new RpcError(RpcStatus.RESOURCE_EXHAUSTED, text, { reason: "replyTooLarge" });
}

function measureMetadata(fields: MetadataFields): number {
  let bytes = (fields.length / 2) * bytesPerHeader;
  for (const field of fields) bytes += field.length;
  return bytes;
}

function dropIfExcessive(fields: MetadataFields, maxBytes: number): MetadataFields {
  return fields.length === 0 || findExcess(fields, maxBytes) === null ? fields : noFields;
}

/** What a server sends to end a call without a message. */
export interface CallEnding extends Required<CallStatus> {
  /** The reply metadata, if it has not been sent yet. */
  readonly headers: MetadataFields;
  /** The trailing metadata. */
  readonly metadata: MetadataFields;
}

/**
 * Fits a call's status and metadata into `maxHeaderBytes`. An error always keeps its status code. Its message is
 * truncated. If all its details fit, they take precedence over its metadata. Otherwise, the leading ones fill the space
 * that the metadata leaves.
 * @throws RpcError if the metadata of a successful call exceeds a limit, and TypeError for an invalid detail.
 */
export function fitEnding(
  controller: MprpcController,
  hasSentHeaders: boolean,
  maxHeaderBytes: number,
): CallEnding {
  const { status, trailingMetadataFields } = controller;
  const fit = status === RpcStatus.OK ? checkMetadata : dropIfExcessive;
  const headers = hasSentHeaders ? noFields : fit(controller.replyMetadataFields, maxHeaderBytes);
  const available = maxHeaderBytes - transportBytes;
  const { errorText, textBytes } = truncateText(controller.errorText(), available / 2);
  const detailBytes = measureDetails(controller.details, errorText);
  const hasAllDetails = textBytes + detailBytes <= available;
  const metadata = fit(
    trailingMetadataFields,
    maxHeaderBytes - textBytes - (hasAllDetails ? detailBytes : 0),
  );
  const details = hasAllDetails
    ? controller.details
    : takeDetails(controller.details, errorText, available - textBytes - measureMetadata(metadata));
  return { status, errorText, details, headers, metadata };
}

/** Returns the leading details that fit. Clients branch on the reason, so it is sent even if its context is too large. */
function takeDetails(
  details: readonly ErrorDetail[],
  errorText: string,
  maxBytes: number,
): readonly ErrorDetail[] {
  const fits = (some: readonly ErrorDetail[]): boolean =>
    measureDetails(some, errorText) <= maxBytes;
  let count = 0;
  while (count < details.length && fits(details.slice(0, count + 1))) count++;
  const info = details[0]?.type === errorInfoType ? decodeErrorInfo(details[0].value) : undefined;
  if (count > 0 || info === undefined) return details.slice(0, count);
  const reason = { type: errorInfoType, value: encodeErrorInfo({ ...info, context: {} }) };
  return fits([reason]) ? [reason] : [];
}

/** Returns the error to report to `onError` if `fitEnding` has left out a part of the handler's failure. */
export function findOmission(
  controller: MprpcController,
  hasSentHeaders: boolean,
  { details, headers, metadata }: CallEnding,
  maxHeaderBytes: number,
): Error | null {
  // A call that has failed because of its metadata is reported as such.
  if (!controller.failed() || getReason(controller.cause) === "replyTooLarge") return null;
  const all = controller.details;
  const parts: string[] = [];
  if (details.length > 0 && details[0] !== all[0]) parts.push("its context");
  if (details.length < all.length)
    parts.push(`${all.length - details.length} of its ${all.length} details`);
  if (!hasSentHeaders && headers.length < controller.replyMetadataFields.length)
    parts.push("its reply metadata");
  if (metadata.length < controller.trailingMetadataFields.length)
    parts.push("its trailing metadata");
  if (parts.length === 0) return null;
  const limits = `${maxHeaderBytes} bytes and ${rpcLimits.maxHeaderEntries} entries`;
  return new Error(
    `an error was sent without ${parts.join(" and ")}, because its header is limited to ${limits}: attach less to it`,
  );
}

/** Like `fitEnding`, for a request that is rejected without invoking a handler. */
export function fitRejection(error: RpcError, maxHeaderBytes: number): CallEnding {
  const controller = new MprpcController();
  controller.setThrown(error);
  return fitEnding(controller, false, maxHeaderBytes);
}

/** Cuts between code points. `textBytes` is an upper bound on the size after percent-encoding. */
function truncateText(text: string, maxBytes: number): { errorText: string; textBytes: number } {
  let length = 0;
  let textBytes = 0;
  for (const char of text) {
    const isPlain = char >= " " && char <= "~" && char !== "%";
    const bytes = isPlain ? 1 : 3 * Buffer.byteLength(char);
    if (length + char.length > maxErrorTextLength || textBytes + bytes > maxBytes) break;
    length += char.length;
    textBytes += bytes;
  }
  return { errorText: text.slice(0, length), textBytes };
}

/** Returns an upper bound on the size of `grpc-status-details-bin`, which repeats the message. */
function measureDetails(details: readonly ErrorDetail[], errorText: string): number {
  if (details.length === 0) return 0;
  if (details.length > rpcLimits.maxHeaderEntries) return Infinity;
  let bytes = bytesPerDetail + Buffer.byteLength(errorText);
  for (const { type, value } of details) {
    if (typeof type !== "string" || !isUint8Array(value))
      throw new TypeError("an error detail must have a type name and a Uint8Array value");
    bytes += bytesPerDetail + Buffer.byteLength(type) + value.length;
  }
  return Math.ceil((bytes * 4) / 3);
}
