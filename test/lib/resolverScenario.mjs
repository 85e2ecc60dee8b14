// Runs in its own network and mount namespaces, where it is both the DNS server and its client.

import { createSocket } from "node:dgram";
import { lookup } from "node:dns/promises";
import { once } from "node:events";
import { resolveAddress } from "../../dist/lib/resolver.js";
import { MprpcChannel, RpcProvider } from "../../dist/rpc/index.js";
import { Health_Stub, HealthService } from "../../dist/rpc/services/index.js";

const connectTimeoutMs = 1_000;
const ignored = new Set();
let restartedQueries = 0;
const server = createSocket("udp4").bind(53, "127.0.0.1");
server.on("message", (query, { port }) => {
  const labels = [];
  let at = 12;
  for (; query[at] > 0; at += query[at] + 1)
    labels.push(query.toString("latin1", at + 1, at + 1 + query[at]));
  const name = labels.join(".").toLowerCase();
  if (name.startsWith("dead")) {
    ignored.add(labels[0]);
    return;
  }
  const asksForIpv4 = query.readUInt16BE(at + 1) === 1;
  // The first query for a restarting pod is lost, and some firewalls drop all queries for IPv6 addresses.
  if (name.startsWith("restarted") && asksForIpv4 && restartedQueries++ === 0) return;
  if (name.startsWith("ipv4") && !asksForIpv4) return;
  const exists = /^(quick\.second|(slow|restarted|ipv4)\.first)\.test$/.test(name);
  // RFC 1035 §4.1: the question, followed by an A record with 127.0.0.1.
  const reply = Buffer.from(query.subarray(0, at + 5)).fill(0, 6, 12);
  reply.writeUInt16BE(exists ? 0x8180 : 0x8183, 2);
  reply[7] = Number(exists && asksForIpv4);
  const record = Buffer.from("c00c000100010000000100047f000001".repeat(reply[7]), "hex");
  setTimeout(
    () => server.send([reply, record], port),
    name.startsWith("slow") ? 2 * connectTimeoutMs : 0,
  );
});
await once(server, "listening");

const provider = new RpcProvider();
provider.notifyService(new HealthService());
const { port } = await provider.run("127.0.0.1", 0);
const call = (host) =>
  new Health_Stub(new MprpcChannel({ host, port, connectTimeoutMs })).Check({}).then(
    () => "ok",
    (error) => error.cause?.code ?? error.message,
  );

for (let i = 0; i < 8; i++) void call(`dead${i}`);
const results = {
  quick: await call("quick"),
  slow: await call("slow"),
  restarted: await call("restarted"),
  ipv4: await call("ipv4"),
  listed: await resolveAddress("ALIAS"),
  missing: await resolveAddress("missing").catch(({ code }) => code),
  application: (await lookup("quick")).address,
  ignored: ignored.size,
};
console.log(JSON.stringify(results));
process.exit();
