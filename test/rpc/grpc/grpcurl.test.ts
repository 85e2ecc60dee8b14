import { describe, expect, test } from "vitest";
import { GrpcReflection } from "../../../rpc/grpc/index.js";
import { HealthService, ServingStatus } from "../../../rpc/services/index.js";
import { waitTimeoutMs } from "../../support/eventually.js";
import { execute } from "../../support/subprocess.js";
import { hasTool } from "../../support/tools.js";
import { sameNamedServices } from "./sameNamedServices.js";
import { startGrpc } from "./support.js";

/** grpcurl discovers and calls services through reflection alone. */

async function run(...args: string[]): Promise<string> {
  const { stdout } = await execute("grpcurl", ["-plaintext", ...args], { timeout: waitTimeoutMs });
  return stdout;
}

async function start() {
  const { provider, port } = await startGrpc();
  const health = new HealthService();
  provider.notifyService(health);
  provider.notifyService(new GrpcReflection(provider));
  return { provider, health, address: `127.0.0.1:${port}` };
}

describe.runIf(hasTool("grpcurl"))("grpcurl", () => {
  test("lists and describes the services", async () => {
    const { address } = await start();
    expect(await run(address, "list")).toBe(
      "grpc.health.v1.Health\ngrpc.reflection.v1.ServerReflection\nraftKVRpcProctoc.kvServerRpc\n",
    );
    const service = await run(address, "describe", "raftKVRpcProctoc.kvServerRpc");
    expect(service).toContain("rpc Get ( .raftKVRpcProctoc.GetArgs )");
    expect(await run(address, "describe", "raftKVRpcProctoc.GetArgs")).toContain("bytes Key = 1;");
    await expect(run(address, "describe", "shop.Shop")).rejects.toThrow(
      "Symbol not found: shop.Shop",
    );
  });

  test("finds the services of two modules whose files have the same names", async () => {
    const { provider, address } = await start();
    for (const service of sameNamedServices) provider.notifyService(service);
    const services = await run(address, "describe");
    expect(services).toContain("rpc Call ( .first.Request )");
    expect(services).toContain("rpc Call ( .second.Request )");
  });

  test("makes calls", async () => {
    const { address, health } = await start();
    const key = JSON.stringify({ Key: Buffer.from("key").toString("base64") });
    const reply = await run("-d", key, address, "raftKVRpcProctoc.kvServerRpc/Get");
    expect(JSON.parse(reply)).toMatchObject({ Value: Buffer.from("key").toString("base64") });
    health.setStatus("", ServingStatus.NOT_SERVING);
    const status = await run(address, "grpc.health.v1.Health/Check");
    expect(JSON.parse(status)).toEqual({ status: "NOT_SERVING" });
  });
});
