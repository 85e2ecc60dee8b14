/** Example server: serves FriendService until SIGINT or SIGTERM. Arguments: [PORT [HOST]] */

import { createService, RpcProvider } from "mprpc-raft/rpc";
import { ReflectionService } from "mprpc-raft/rpc/services";
import { FiendServiceRpc } from "./service.js";

const friends: ReadonlyMap<number, readonly string[]> = new Map([
  [1000, ["Ada", "Barbara", "Grace"]],
  [1001, ["Ada"]],
]);

const friendService = createService(FiendServiceRpc, {
  getFriendsList({ userid }) {
    console.log(`GetFriendsList for user ${userid}`);
    const names = friends.get(userid);
    // An unknown user is an ordinary reply, not a failed call.
    if (names === undefined) {
      return { result: { errcode: 1, errmsg: Buffer.from(`there is no user ${userid}`) } };
    }
    return { result: { errcode: 0 }, friends: names.map((name) => Buffer.from(name)) };
  },
});

const provider = new RpcProvider({ onError: (error, { peer }) => console.error(peer, error) });
provider.notifyService(friendService);
provider.notifyService(new ReflectionService(provider));
const stop = (): void => void provider.close();
process.once("SIGINT", stop);
process.once("SIGTERM", stop);

// The defaults match the address hard-coded in the C++ example client.
const [port = "7788", host = "127.0.1.1"] = process.argv.slice(2);
const address = await provider.run(host, Number(port));
console.log(`FriendService on ${address.host}:${address.port}`);
