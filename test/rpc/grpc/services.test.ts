import protobuf from "protobufjs";
import descriptor from "protobufjs/ext/descriptor.js";
import { expect, test } from "vitest";
import { ByteWriter } from "../../../rpc/byteWriter.js";
import { GrpcReflection } from "../../../rpc/grpc/index.js";
import type {
  ServerReflectionRequest,
  ServerReflectionResponse,
} from "../../../rpc/services/gen/messages.js";
import { ServerReflectionMethods, HealthMethods } from "../../../rpc/services/gen/services.js";
import { HealthService, ServingStatus } from "../../../rpc/services/index.js";
import { Feed } from "../streamSupport.js";
import { sameNamedServices } from "./sameNamedServices.js";
import { GrpcClient, startGrpc } from "./support.js";

test("gRPC's health service responds to checks and streams changes", async () => {
  const { port, service } = await startGrpc({}, new HealthService());
  const client = new GrpcClient(port, "grpc.health.v1.Health");
  const { message } = await client.call(HealthMethods.Check, {});
  expect(message.status).toBe(ServingStatus.SERVING);
  const watch = client.open(HealthMethods.Watch);
  watch.end({});
  const statuses: unknown[] = [];
  for await (const { status } of watch) {
    statuses.push(status);
    service.shutdown();
  }
  expect(statuses).toEqual([ServingStatus.SERVING, ServingStatus.NOT_SERVING]);
});

/** Sends requests to the reflection service of gRPC and returns the responses. */
async function reflect(
  version: string,
  ...requests: ServerReflectionRequest.$Properties[]
): Promise<ServerReflectionResponse[]> {
  const { provider, port } = await startGrpc();
  provider.notifyService(new GrpcReflection(provider));
  provider.notifyService(new Feed());
  for (const service of sameNamedServices) provider.notifyService(service);
  const client = new GrpcClient(port, `grpc.reflection.${version}.ServerReflection`);
  const stream = client.open(ServerReflectionMethods.ServerReflectionInfo);
  for (const request of requests) stream.write(request);
  stream.end();
  const responses: ServerReflectionResponse[] = [];
  for await (const response of stream) responses.push(response as ServerReflectionResponse);
  return responses;
}

test.each(["v1", "v1alpha"])("gRPC's reflection service %s lists the services", async (version) => {
  const [response] = await reflect(version, { list_services: "*" });
  expect(response?.list_services_response?.service).toEqual([
    { name: "raftKVRpcProctoc.kvServerRpc" },
    { name: "grpc.reflection.v1.ServerReflection" },
    { name: "test.Feed" },
    { name: "first.First" },
    { name: "second.Second" },
  ]);
});

test("a file is returned with its imports, by path or by symbol", async () => {
  const byName = [
    "raftKVRpcProctoc.kvServerRpc",
    "raftKVRpcProctoc.kvServerRpc.Get",
    "raftKVRpcProctoc.GetArgs",
  ].map((file_containing_symbol) => ({ file_containing_symbol }));
  const byPath = { file_by_filename: "proto/kvServerRPC.proto" };
  const responses = await reflect("v1", ...byName, byPath);
  const schemas = responses.map(({ file_descriptor_response: found }) => {
    const set = new ByteWriter();
    for (const bytes of found!.file_descriptor_proto.toReversed()) set.byte(0x0a).bytes(bytes);
    const { file } = descriptor.FileDescriptorSet.decode(set.finish());
    return protobuf.Root.fromDescriptor({ file }, { keepCase: true });
  });
  for (const schema of schemas) {
    schema.resolveAll();
    expect(schema.lookupType("raftKVRpcProctoc.GetArgs").fields["Key"]?.type).toBe("bytes");
  }
  expect(schemas.length).toBe(4);
});

test("a lookup without a schema returns NOT_FOUND, and the next request is served", async () => {
  const responses = await reflect(
    "v1",
    { file_containing_symbol: "test.Feed" },
    { file_by_filename: "shop.proto" },
    { all_extension_numbers_of_type: "shop.Order" },
    { list_services: "" },
  );
  expect(responses.map(({ error_response }) => error_response?.error_code)).toEqual([
    5,
    5,
    5,
    undefined,
  ]);
  expect(responses[0]?.original_request?.file_containing_symbol).toBe("test.Feed");
});

const listFiles = ({ file_descriptor_response: found }: ServerReflectionResponse): unknown[] =>
  (found?.file_descriptor_proto ?? []).map((bytes) =>
    Reflect.get(descriptor.FileDescriptorProto.decode(bytes), "name"),
  );

test("files with the same name are served separately, unless they and their imports are identical", async () => {
  const responses = await reflect(
    "v1alpha",
    { file_containing_symbol: "first.First" },
    { file_containing_symbol: "second.Second.Call" },
    { file_containing_symbol: "second.Request.shared" },
    { file_by_filename: "2/types.proto" },
  );
  const second = ["2/service.proto", "2/types.proto", "shared.proto"];
  expect(responses.map(listFiles)).toEqual([
    ["service.proto", "types.proto", "shared.proto"],
    second,
    second.slice(1),
    second.slice(1),
  ]);
});

test("extensions are found by number, in every module", async () => {
  const [all, none, ...files] = await reflect(
    "v1",
    { all_extension_numbers_of_type: "Shared" },
    { all_extension_numbers_of_type: "first.Request" },
    { file_containing_extension: { containing_type: "Shared", extension_number: 2 } },
    { file_containing_extension: { containing_type: "Shared", extension_number: 3 } },
  );
  expect(all?.all_extension_numbers_response).toEqual({
    base_type_name: "Shared",
    extension_number: [1, 2],
  });
  expect(none?.all_extension_numbers_response?.extension_number).toEqual([]);
  expect(files.map(listFiles)).toEqual([["2/types.proto", "shared.proto"], []]);
});
