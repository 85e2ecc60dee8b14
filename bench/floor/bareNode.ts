/**
 * The minimal implementation of a replicated write: forwards the bytes to its followers, writes and
 * fsyncs them, and replies with one byte. It has no protocol, no checksums and no store.
 *
 *     node bareNode.js FILE RECORD_BYTES [FOLLOWER_PORT ...]
 */
import { once } from "node:events";
import { fdatasyncSync, openSync, writeSync } from "node:fs";
import { connect, createServer, type AddressInfo, type Socket } from "node:net";

const fileBytes = 32 * 1024 * 1024;
const [name, recordBytes, ...ports] = process.argv.slice(2);

// fsync is fastest on a file that was preallocated with zeros.
const file = openSync(name!, "w");
writeSync(file, Buffer.alloc(fileBytes));
fdatasyncSync(file);

const followers = ports.map((port) => connect({ host: "127.0.0.1", port: +port, noDelay: true }));
let received = 0;
let acknowledged = 0;

/** Sends one acknowledgment byte per unacknowledged record, up to record number `records`. */
function acknowledge(client: Socket, records: number): void {
  if (records <= acknowledged) return;
  client.write(Buffer.alloc(records - acknowledged));
  acknowledged = records;
}

const server = createServer({ noDelay: true }, (client) => {
  client.on("data", (bytes: Buffer) => {
    for (const follower of followers) follower.write(bytes);
    writeSync(file, bytes, 0, bytes.length, received % (fileBytes / 2));
    fdatasyncSync(file);
    received += bytes.length;
    if (followers.length === 0) acknowledge(client, Math.floor(received / Number(recordBytes)));
  });
  for (const follower of followers) {
    let synced = 0;
    // The leader and one follower form a quorum.
    follower.on("data", (responses: Buffer) => acknowledge(client, (synced += responses.length)));
  }
});
await once(server.listen(0, "127.0.0.1"), "listening");
process.send!((server.address() as AddressInfo).port);
process.on("disconnect", () => process.exit(0));
