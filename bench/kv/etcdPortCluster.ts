import { formatAddress } from "../../lib/address.js";
import { connectLeanly } from "./leanEtcdClient.js";
import { MprpcCluster } from "./mprpcCluster.js";
import type { Caller } from "./target.js";

/** An mprpc-raft cluster that is accessed through its etcd-compatible API. */
export class EtcdPortCluster extends MprpcCluster {
  override readonly name = "etcd-port";

  constructor(size: number) {
    super(size, ["etcdPort=-1"]);
  }

  override async connect(connections: number): Promise<Caller[]> {
    return connectLeanly(await this.leaderAddress(), connections);
  }

  override async leaderAddress(): Promise<string> {
    const { host, port } = await this.leaderNode();
    return formatAddress(host, port + 2000);
  }
}
