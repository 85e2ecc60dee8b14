// Calls a silent server from a blocked event loop, and then from an idle one. Prints whether each error blames the loop.

import { once } from "node:events";
import { createServer } from "node:net";
import { Clerk } from "mprpc-raft/clerk";

const server = createServer().listen(0, "127.0.0.1");
await once(server, "listening");
for (const blockedMs of [2_000, 0]) {
  // If an attempt timed out before the call, the error would be UNREACHABLE.
  const clerk = new Clerk(`127.0.0.1:${server.address().port}`, { attemptTimeoutMs: 60_000 });
  server.once("connection", (socket) =>
    socket
      .on("error", () => {})
      .once("data", () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, blockedMs)),
  );
  const { code, message } = await clerk.get("a", { timeoutMs: 2_000 }).catch((error) => error);
  console.log(code, message.includes("event loop"));
  await clerk.close();
}
process.exit(0);
