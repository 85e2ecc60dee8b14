import protobuf from "protobufjs";
import descriptor from "protobufjs/ext/descriptor.js";
import { expect, test } from "vitest";
import { Reflection_Stub } from "../../../rpc/services/gen/services.js";
import { HealthService, ReflectionService } from "../../../rpc/services/index.js";
import { Feed } from "../streamSupport.js";
import { serve, TestService } from "../support.js";

async function start(): Promise<Reflection_Stub> {
  const { provider, channel } = await serve([new TestService(), new HealthService()]);
  provider.notifyService(new ReflectionService(provider));
  provider.notifyService(new Feed());
  return new Reflection_Stub(channel);
}

test("lists all services, including itself and those that were added later", async () => {
  const { services } = await (await start()).ListServices({});
  expect(services.map(({ name, full_name }) => [name, full_name])).toEqual([
    ["kvServerRpc", "raftKVRpcProctoc.kvServerRpc"],
    ["Health", "grpc.health.v1.Health"],
    ["Reflection", "mprpc.reflection.v1.Reflection"],
    ["Feed", "test.Feed"],
  ]);
  expect(services[1]?.methods).toEqual([
    expect.objectContaining({ name: "Check", server_stream: false }),
    expect.objectContaining({ name: "Watch", server_stream: true }),
  ]);
});

test.each(["kvServerRpc", "raftKVRpcProctoc.kvServerRpc"])(
  "returns the schema of %s",
  async (name) => {
    const { file_descriptor_set, ...names } = await (await start()).GetSchema({ service: name });
    expect(names).toEqual({ name: "kvServerRpc", full_name: "raftKVRpcProctoc.kvServerRpc" });
    const { file } = descriptor.FileDescriptorSet.decode(file_descriptor_set);
    const root = protobuf.Root.fromDescriptor({ file }, { keepCase: true });
    const service = root
      .lookupService("raftKVRpcProctoc.kvServerRpc")
      .resolveAll() as protobuf.Service;
    expect(service.methods["Get"]?.resolvedRequestType?.fields["Key"]).toMatchObject({
      id: 1,
      type: "bytes",
    });
  },
);

test("fails with NOT_FOUND for an unknown service and for one without a schema", async () => {
  const stub = await start();
  for (const service of ["Missing", "Feed"]) {
    await expect(stub.GetSchema({ service })).rejects.toMatchObject({ code: "NOT_FOUND" });
  }
});
