import { compressionGzip, createGrpcTransport } from "@connectrpc/connect-node";
import { compressionAlgorithms } from "@grpc/grpc-js";
import { describe, expect, test } from "vitest";
import type { RpcChannel } from "../../../../rpc/index.js";
import { openGrpcJsChannel, openConnectNodeChannel } from "../peers.js";
import { startGrpc } from "../support.js";
import { createInteropClient, interopCases } from "./cases.js";
import { InteropService } from "./service.js";

const gzipByDefault = { "grpc.default_compression_algorithm": compressionAlgorithms.gzip };

const clients = {
  "grpc-js": (port, gzip) => openGrpcJsChannel(port, gzip ? gzipByDefault : {}),
  "connect-node": (port, gzip) =>
    openConnectNodeChannel(port, (options) =>
      createGrpcTransport({ ...options, ...(gzip && { sendCompression: compressionGzip }) }),
    ),
} satisfies Record<string, (port: number, gzip: boolean) => RpcChannel>;

describe.each(Object.entries(clients))("%s calls GrpcServer", (_client, open) => {
  test.each(Object.entries(interopCases))("%s", async (_, run) => {
    const { port } = await startGrpc({}, new InteropService());
    const interopClient = createInteropClient((gzip) => open(port, gzip));
    await expect(run(interopClient)).resolves.toBeUndefined();
  });
});
