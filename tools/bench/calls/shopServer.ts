/** The process that echoes orders, with our servers and with their peers. Argument: the result of `generateShop`. */

import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { promisify } from "node:util";
import { createFileRegistry, fromBinary, type DescMethodUnary } from "@bufbuild/protobuf";
import { FileDescriptorSetSchema } from "@bufbuild/protobuf/wkt";
import { connectNodeAdapter } from "@connectrpc/connect-node";
import { Server, ServerCredentials, type handleUnaryCall } from "@grpc/grpc-js";
import { describeForGrpcJs, loadShop, type ShopPorts } from "./shop.js";

const host = "127.0.0.1";
const shop = loadShop(process.argv[2]!);
const service = new (class extends shop.Shop {
  Save(order: object): object {
    return order;
  }
})();

const echo: handleUnaryCall<object, object> = (call, done) => done(null, call.request);

function serveGrpcJs(): Promise<number> {
  const server = new Server();
  server.addService({ Save: describeForGrpcJs(shop) }, { Save: echo });
  return promisify(server.bindAsync.bind(server))(`${host}:0`, ServerCredentials.createInsecure());
}

async function serveConnectNode(): Promise<number> {
  const { schema, fullName } = service.descriptor;
  const registry = createFileRegistry(fromBinary(FileDescriptorSetSchema, schema!));
  const method = registry.getService(fullName)!.methods[0] as DescMethodUnary;
  const server = createServer(
    connectNodeAdapter({ routes: (router) => router.rpc(method, (order) => order) }),
  );
  await once(server.listen(0, host), "listening");
  return (server.address() as AddressInfo).port;
}

const provider = new shop.rpc.RpcProvider();
provider.notifyService(service);
const ports: ShopPorts = {
  mprpc: (await provider.run(host, 0)).port,
  connect: (await new shop.grpc.GrpcServer(provider).listen(host, 0)).port,
  grpcJs: await serveGrpcJs(),
  connectNode: await serveConnectNode(),
};
process.on("disconnect", () => process.exit());
process.send!(ports);
