// Replicated counters: POST /NAME increments a counter, and GET /NAME reads it. Only for trusted callers: names are unlimited.
import { createServer, type IncomingMessage } from "node:http";
import { json } from "node:stream/consumers";
import { startReplica, type StateMachine } from "mprpc-raft";

let counters = new Map<string, number>();
const stateMachine: StateMachine<string, number> = {
  name: "counters",
  apply(name) {
    const count = (counters.get(name) ?? 0) + 1;
    counters.set(name, count);
    return count;
  },
  snapshot: () => JSON.stringify([...counters]),
  async restore(data) {
    counters = new Map((await json(data)) as [string, number][]);
  },
};

const { DATA_DIR: dataDir = "data", ADDRESS: address, PEERS, KV_SECRET: secret } = process.env;
const peers = PEERS?.split(",");
const replica = await startReplica({ dataDir, address, peers, secret, stateMachine });
replica.on("error", (error) => {
  console.error(error);
  process.exit(1);
});

async function handle({ method, url = "/" }: IncomingMessage): Promise<number> {
  if (method === "POST") return replica.propose(url);
  await replica.readBarrier();
  return counters.get(url) ?? 0;
}
const server = createServer((request, response) => {
  handle(request).then(
    (count) => response.end(`${count}\n`),
    (error: Error) => response.writeHead(503).end(`${error.message}\n`),
  );
}).listen(process.env.PORT ?? 8080);
process.once("SIGTERM", () => server.close(() => void replica.close()));
