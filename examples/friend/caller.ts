/** Example client: prints a user's friends. Arguments: [USER [PORT [HOST]]] */

import { createStub, MprpcChannel, RpcError } from "mprpc-raft/rpc";
import { FiendServiceRpc } from "./service.js";

const [user = "1000", port = "7788", host = "127.0.1.1"] = process.argv.slice(2);
const userid = Number(user);
const channel = new MprpcChannel({ host, port: Number(port) });
const stub = createStub(FiendServiceRpc, channel);

try {
  const { result, friends } = await stub.getFriendsList({ userid }, { timeoutMs: 2_000 });
  if (result?.errcode) {
    console.error(`error: ${Buffer.from(result.errmsg ?? []).toString()}`);
    process.exitCode = 1;
  } else {
    friends.forEach((name, at) => console.log(`${at + 1}. ${Buffer.from(name).toString()}`));
  }
} catch (error) {
  if (!(error instanceof RpcError)) throw error;
  console.error(`${error.code}: ${error.message}`);
  process.exitCode = 2;
} finally {
  channel.close();
}
