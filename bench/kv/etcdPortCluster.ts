import type { ClerkNode } from "mprpc-raft/clerk";
import { formatAddress } from "../../lib/address.js";
import { connectLeanly } from "./leanEtcdClient.js";
import { MprpcCluster } from "./mprpcCluster.js";
import type { Caller, EtcdTarget } from "./target.js";

function toEtcdAddress({ host, port }: ClerkNode): string {
  return formatAddress(host, port + 2000);
}

/** An mprpc-raft cluster that is accessed through its etcd-compatible API. */
export class EtcdPortCluster extends MprpcCluster implements EtcdTarget {
  override readonly name = "etcd-port";

  constructor(size: number) {
    super(size, ["etcdPort=-1"]);
  }

  override async connect(connections: number): Promise<Caller[]> {
    return connectLeanly(await this.leaderAddress(), connections);
  }

  override async leaderAddress(): Promise<string> {
    return toEtcdAddress(await this.leaderNode());
  }

  async endpoints(): Promise<string[]> {
    return [...new Set([await this.leaderAddress(), ...this.nodes.map(toEtcdAddress)])];
  }
}
