/** The `toJSON` hook of `JSON.stringify`. */

type Fields = Record<string, unknown>;

/** Returns what `JSON.stringify` serializes in place of `value`. */
export function applyToJson(value: unknown, key: string | number): unknown {
  if (typeof value !== "object" || value === null) return value;
  const { toJSON } = value as { toJSON?: unknown };
  return typeof toJSON === "function" ? toJSON.call(value, String(key)) : value;
}

const messageName = Symbol.for("mprpc-raft.messageName");
const counterKey = Symbol.for("mprpc-raft.stringifiedMessages");

// The counter is global, because generated code may load another copy of this package than the Clerk's.
const counter = (Reflect.get(globalThis, counterKey) ?? { count: 0 }) as { count: number };
Reflect.defineProperty(globalThis, counterKey, { value: counter, configurable: true });

/** Returns the `toJSON` method of a generated protobuf message. */
export function createMessageToJson<Message>(
  fullName: string,
  convert: (message: Message) => unknown,
): (this: Message, key?: string) => unknown {
  function toJSON(this: Message, key?: string): unknown {
    // `JSON.stringify` passes a key, and an explicit call does not.
    if (key !== undefined) counter.count++;
    return convert(this);
  }
  return Object.defineProperty(toJSON, messageName, { value: fullName });
}

/** Returns how many generated messages `JSON.stringify` has converted in this thread. */
export function countStringifiedMessages(): number {
  return counter.count;
}

/** Returns the full name of the type of `value`, if it is a generated message. */
export function getMessageName(value: unknown): string | undefined {
  const toJSON = (value as Fields | null | undefined)?.["toJSON"];
  return typeof toJSON === "function" ? Reflect.get(toJSON, messageName) : undefined;
}
