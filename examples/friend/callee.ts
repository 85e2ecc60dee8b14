/** Example server: serves FriendService until SIGINT or SIGTERM. Arguments: [PORT [HOST]] */
import { RpcProvider } from "mprpc-raft/rpc";
import type { GetFriendsListRequest, GetFriendsListResponse } from "./gen/messages.js";
import { FiendServiceRpc } from "./gen/services.js";

const friends: ReadonlyMap<number, readonly string[]> = new Map([
  [1000, ["Ada", "Barbara", "Grace"]],
  [1001, ["Ada"]],
]);

class FriendService extends FiendServiceRpc {
  override GetFriendsList({ userid }: GetFriendsListRequest): GetFriendsListResponse.$Properties {
    console.log(`GetFriendsList for user ${userid}`);
    const names = friends.get(userid);
    // An unknown user is an ordinary reply, not a failed call.
    if (names === undefined) {
      return { result: { errcode: 1, errmsg: Buffer.from(`there is no user ${userid}`) } };
    }
    return { result: { errcode: 0 }, friends: names.map((name) => Buffer.from(name)) };
  }
}

const provider = new RpcProvider({ onError: (error, { peer }) => console.error(peer, error) });
provider.notifyService(new FriendService());
const stop = (): void => void provider.close();
process.once("SIGINT", stop);
process.once("SIGTERM", stop);

// The defaults match the address hard-coded in the C++ example client.
const [port = "7788", host = "127.0.1.1"] = process.argv.slice(2);
const address = await provider.run(host, Number(port));
console.log(`FriendService on ${address.host}:${address.port}`);
