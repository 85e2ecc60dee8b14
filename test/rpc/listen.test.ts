import { describe, expect, onTestFinished, test } from "vitest";
import { GrpcServer } from "../../rpc/grpc/index.js";
import { RpcProvider } from "../../rpc/index.js";

describe.each(["RpcProvider.run", "GrpcServer.listen"])("%s", (method) => {
  function listen(...args: unknown[]): Promise<unknown> {
    const provider = new RpcProvider();
    onTestFinished(() => provider.close());
    const address = args as [string, number];
    if (method === "RpcProvider.run") return provider.run(...address);
    const server = new GrpcServer(provider);
    onTestFinished(() => server.close());
    return server.listen(...address);
  }

  test.each<unknown[]>([
    ["127.0.0.1:7788"],
    ["127.0.0.1:7788", 7788],
    ["http://localhost", 7788],
    ["127.0.0.1"],
    [7788],
    [7788, "127.0.0.1"],
    [{ host: "127.0.0.1", port: 7788 }],
  ])("says what to write instead of (%o, %o)", async (...args) => {
    await expect(listen(...args)).rejects.toThrow('such as ("127.0.0.1", 7788)');
  });

  test.each([Number.NaN, 65_536])("names the invalid port %d", async (port) => {
    await expect(listen("127.0.0.1", port)).rejects.toThrow(`127.0.0.1:${port}`);
  });

  test("accepts a host name, and a port from an environment variable", async () => {
    await expect(listen("localhost", "0")).resolves.toHaveProperty("port");
  });
});
