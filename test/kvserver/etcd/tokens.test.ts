import path from "node:path";
import { expect, test } from "vitest";
import { UserPrincipal } from "../../../kvserver/access/clients.js";
import { Tokens } from "../../../kvserver/etcd/tokens.js";
import { ClusterKey } from "../../../raft/transport/clusterKey.js";
import { tempDir } from "../../support/tempDir.js";

test("a cached token becomes invalid when its key is removed", async () => {
  const directory = tempDir();
  const keyIn = (name: string): Promise<ClusterKey> =>
    ClusterKey.loadOrCreate(path.join(directory, name));
  let key = await keyIn("old");
  const tokens = new Tokens(() => key);
  const token = tokens.make(new UserPrincipal("ada", Uint8Array.of(1)));
  expect(tokens.principalOf(token)).toMatchObject({ name: "ada" });
  key = await keyIn("new");
  expect(tokens.principalOf(token)).toBeNull();
});
