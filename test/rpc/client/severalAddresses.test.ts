import { describe, expect, test } from "vitest";
import { MprpcChannel, RpcError, RpcStatus, type ServerAddress } from "../../../rpc/index.js";
import { bytes } from "../../support/bytes.js";
import { kvServerRpc_Stub } from "../../support/kvServerRpc.js";
import { closeLater, deadPort, rawServer, startProvider, text, until } from "../support.js";

const at = (port: number): ServerAddress => ({ host: "127.0.0.1", port });

function open(addresses: () => readonly ServerAddress[], refusedPort?: number) {
  const channel: MprpcChannel = new MprpcChannel({
    addresses,
    // A long backoff makes the test time out if a second round of attempts is needed.
    minBackoffMs: 60_000,
    maxBackoffMs: 60_000,
    credentials: {
      authenticate: async () => {
        if (channel.port === refusedPort) throw new RpcError(RpcStatus.UNAUTHENTICATED, "who?");
      },
    },
  });
  closeLater(() => channel.close());
  const stub = new kvServerRpc_Stub(channel);
  const get = async (key: string) => text((await stub.Get({ Key: bytes(key) })).Value);
  return { channel, get };
}

describe("a server with several addresses", () => {
  test("is reached at the first working address, without a backoff", async () => {
    const [dead, { port }] = [await deadPort(), await startProvider()];
    const silent = await rawServer(({ socket }) => socket.destroy());
    const { channel, get } = open(() => [at(dead), at(silent.port), at(port)]);
    const failures: string[] = [];
    channel.onConnectFailed = ({ message }, address) => failures.push(`${address.port} ${message}`);
    // The server at the second address closes the connection, which fails the call in flight.
    await expect(get("a")).rejects.toThrow(`127.0.0.1:${silent.port} closed the connection`);
    expect(await get("b")).toBe("b");
    expect(failures).toEqual([
      expect.stringContaining(`${dead} connecting to 127.0.0.1:${dead}: `),
    ]);
    expect(channel).toMatchObject({ host: "127.0.0.1", port });
  });

  test("is reached at the next address when the first rejects the client's credentials", async () => {
    const [other, { port }] = [await startProvider(), await startProvider()];
    const { get } = open(() => [at(other.port), at(port)], other.port);
    expect(await get("a")).toBe("a");
  });

  test("is reached at an address that was added after the channel was created", async () => {
    const [old, moved] = [await startProvider(), await startProvider()];
    let addresses = [at(old.port)];
    const { channel, get } = open(() => addresses);
    expect(await get("a")).toBe("a");
    await old.provider.close(0);
    await until(() => channel.state === "idle", "the connection is lost");
    addresses = [at(old.port), at(moved.port)];
    expect(await get("b")).toBe("b");
  });

  test("fails calls when no address works, and prefers an authentication error as the reason", async () => {
    const [other, dead] = [await startProvider(), await deadPort()];
    const { channel, get } = open(() => [at(other.port), at(dead)], other.port);
    const message = `authenticating with 127.0.0.1:${other.port}: who?`;
    await expect(get("a")).rejects.toMatchObject({ code: "UNAUTHENTICATED", message });
    expect(channel.state).toBe("backoff");
  });

  test("fails calls when the address list is empty", async () => {
    await expect(open(() => []).get("a")).rejects.toThrow("no address to connect to");
  });
});
