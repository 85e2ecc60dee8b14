/**
 * What precedes the state machine's own bytes in a snapshot. Numbers are little-endian.
 *
 *     "APPSTATE" | u32 format | u32 name length | u48 applied commands | u48 commands that threw | name
 */

export interface StateHeader {
  readonly name: string;
  appliedCount: number;
  thrownCount: number;
}

const magic = "APPSTATE";
const format = 1;
const nameAt = 28;

export function encodeStateHeader({ name, appliedCount, thrownCount }: StateHeader): Uint8Array {
  const bytes = Buffer.alloc(nameAt + name.length, magic);
  bytes.writeUInt32LE(format, 8);
  bytes.writeUInt32LE(name.length, 12);
  bytes.writeUIntLE(appliedCount, 16, 6);
  bytes.writeUIntLE(thrownCount, 22, 6);
  bytes.write(name, nameAt);
  return bytes;
}

/**
 * @param chunk the first chunk of a snapshot.
 * @throws Error unless the snapshot belongs to the state machine with this name.
 */
export function decodeStateHeader(
  chunk: Uint8Array | null,
  expected: string,
): { header: StateHeader; rest: Uint8Array } {
  const bytes = Buffer.from(chunk ?? []);
  const advice = "use another data directory";
  if (bytes.length < nameAt || bytes.toString("latin1", 0, 8) !== magic)
    throw new Error(`the data belongs to a key-value store, not to a state machine: ${advice}`);
  if (bytes.readUInt32LE(8) !== format)
    throw new Error("the snapshot was written by a newer version: upgrade this replica");
  const end = nameAt + bytes.readUInt32LE(12);
  const name = bytes.toString("latin1", nameAt, end);
  if (name !== expected)
    throw new Error(`the data belongs to state machine "${name}", not "${expected}": ${advice}`);
  const [appliedCount, thrownCount] = [bytes.readUIntLE(16, 6), bytes.readUIntLE(22, 6)];
  return { header: { name, appliedCount, thrownCount }, rest: bytes.subarray(end) };
}
