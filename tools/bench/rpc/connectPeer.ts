/** connect-node in its usual configuration for services: the Connect protocol over HTTP/2, with binary messages. */

import { once } from "node:events";
import { createServer } from "node:http2";
import type { AddressInfo } from "node:net";
import { createFileRegistry, fromBinary, type DescMethodUnary } from "@bufbuild/protobuf";
import { FileDescriptorSetSchema } from "@bufbuild/protobuf/wkt";
import {
  connectNodeAdapter,
  createConnectTransport,
  Http2SessionManager,
} from "@connectrpc/connect-node";
import { failed } from "../support/load.js";
import { echoDescriptor } from "./gen/services.js";
import type { Caller, Peer } from "./peer.js";

/** protobuf-es encodes by reflection, so its generated code is this same descriptor. */
const registry = createFileRegistry(fromBinary(FileDescriptorSetSchema, echoDescriptor.schema!));
const method = registry.getService(echoDescriptor.fullName)!.methods[0] as DescMethodUnary;

/** mprpc calls always have a deadline, so these get one too. */
const timeoutMs = 30_000;

async function serve(): Promise<number> {
  const server = createServer(
    connectNodeAdapter({
      routes: (router) => router.rpc(method, (request) => request),
      // By default, replies of 1 KiB or more would be compressed. No other peer does that.
      acceptCompression: [],
    }),
  );
  await once(server.listen(0, "127.0.0.1"), "listening");
  return (server.address() as AddressInfo).port;
}

async function connect(port: number, payload: Uint8Array): Promise<Caller> {
  const baseUrl = `http://127.0.0.1:${port}`;
  const sessionManager = new Http2SessionManager(baseUrl);
  const transport = createConnectTransport({ baseUrl, httpVersion: "2", sessionManager });
  let sequence = 0n;
  return {
    call(done) {
      const request = { sequence: ++sequence, payload };
      transport.unary(method, undefined, timeoutMs, undefined, request).then(() => done(), failed);
    },
    close: () => sessionManager.abort(),
  };
}

export const connectPeer: Peer = { serve, connect };
