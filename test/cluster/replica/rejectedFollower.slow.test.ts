/** If the leader rejects the follower that forwards a call, the client is not at fault, and must be free to try again. */

import { describe, expect, onTestFinished, test, vi } from "vitest";
import { toPromise } from "../../../cluster/requestError.js";
import { Access_Stub, AccessMethods, Cluster_Stub } from "../../../proto/index.js";
import { StoreClient } from "../../kvserver/requests/storeClient.js";
import { nodeCredentials, startSecured } from "../../support/access.js";
import { eventually } from "../../support/eventually.js";
import type { InProcessCluster } from "../../support/inProcessCluster.js";

type Fault = (cluster: InProcessCluster, leader: number, follower: number) => Promise<void>;

const faults: Record<string, Fault> = {
  async "its handshake with the leader fails"(cluster, leader, follower) {
    // These credentials expect another node at the leader's address.
    const credentials = await nodeCredentials(cluster, follower, (follower + 1) % 3);
    const channel = cluster.connect(leader, { certs: `node${follower}`, credentials });
    vi.spyOn(cluster.node(follower).raft, "channelTo").mockReturnValue(channel);
  },
  async "its certificate is revoked while it is connected"(cluster, leader, follower) {
    cluster.cutOffRaft(follower);
    const stub = new Cluster_Stub(cluster.connect(leader, { certs: "root" }));
    await stub.RemoveMember({ id: follower, force: true });
    const { raft } = cluster.node(leader);
    await eventually("the removal", async () => raft.committedMembers.members.length === 2);
  },
};

describe.each(Object.entries(faults))("a follower is unavailable if %s", (_name, inject) => {
  async function start() {
    const cluster = await startSecured(3);
    onTestFinished(() => cluster.close());
    const leader = await cluster.leader();
    const follower = (leader + 1) % 3;
    const stub = new Access_Stub(cluster.connect(follower, { certs: "root" }));
    await eventually("a forwarded call", () => stub.List({}).catch(() => undefined));
    await inject(cluster, leader, follower);
    return { stub, store: cluster.node(follower).server.store };
  }

  test("to a call on the RPC port", async () => {
    const { stub } = await start();
    await expect(stub.List({})).rejects.toMatchObject({ code: "UNAVAILABLE" });
  });

  test("to a call through the store, as the etcd API makes", async () => {
    const { store } = await start();
    const { controller } = new StoreClient(store, "root");
    const list = toPromise((done) => store.callLeader(AccessMethods.List, {}, controller, done));
    await expect(list).rejects.toMatchObject({ code: "UNAVAILABLE" });
  });
});
