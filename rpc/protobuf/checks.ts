/** Checks that keep an encoder from sending anything but the value that it was given. `ByteWriter` checks the scalars. */

import { isTypedArray } from "node:util/types";
import { formatValue } from "../../lib/errors.js";

/** Returns "Object" for plain objects and ordinary classes, or else a name such as "Date". Works across `vm` contexts. */
function getKind(value: unknown): string {
  return Object.prototype.toString.call(value).slice("[object ".length, -1);
}

export function describeInput(value: unknown): string {
  return Object(value) === value ? `a value of type ${getKind(value)}` : formatValue(value);
}

export function isPlainObject(value: unknown): value is Record<string, unknown> {
  if (getKind(value) !== "Object") return false;
  const prototype: unknown = Object.getPrototypeOf(value);
  return prototype === null || Object.getPrototypeOf(prototype) === null;
}

/** Rejects values whose content is not in their properties, such as a Date or a Map. @internal */
export function checkMessage(value: unknown): void {
  if (typeof (value as PromiseLike<unknown> | null)?.then === "function")
    throw new TypeError("a promise is not a message; await it");
  const tag = Object.prototype.toString.call(value);
  if (tag !== "[object Object]" && tag !== "[object Error]")
    throw new TypeError(`${describeInput(value)} is not a message`);
}

/** @internal */
export function checkList(value: unknown): ArrayLike<unknown> {
  if (Array.isArray(value) || isTypedArray(value)) return value;
  throw new TypeError(`${describeInput(value)} is not an array`);
}

/** @internal */
export function checkMap(value: unknown): Record<string, unknown> {
  if (isPlainObject(value)) return value;
  throw new TypeError(
    `${describeInput(value)} is not a plain object; create one with Object.fromEntries()`,
  );
}

/** The receiver would drop a value that a closed enum does not declare. @internal */
export function checkDeclared(value: number, values: object): number {
  if (value in values) return value;
  throw new RangeError(`${describeInput(value)} is not a value of the enum`);
}

/**
 * Returns `member`. Throws if another member of the oneof is set too, because an object does not record which one was
 * assigned last. @internal
 */
export function selectMember(oneof: string, previous: string | undefined, member: string): string {
  if (previous === undefined) return member;
  throw new TypeError(`oneof ${oneof} has both ${previous} and ${member}; set one of them to null`);
}
