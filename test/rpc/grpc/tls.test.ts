import { credentials, status } from "@grpc/grpc-js";
import { describe, expect, test } from "vitest";
import type { PeerIdentity, ServerTlsOptions } from "../../../rpc/index.js";
import { hasOpenssl, type Identity } from "../../support/certificates.js";
import { sharePki } from "../../support/fixtures.js";
import { kvServerRpcMethods } from "../../support/kvServerRpc.js";
import { GrpcClient, startGrpc } from "./support.js";

const { Get } = kvServerRpcMethods;
const service = "raftKVRpcProctoc.kvServerRpc";

/** Starts a server that records the identities of its clients. */
async function start(tls: ServerTlsOptions) {
  const running = await startGrpc({ tls });
  const identities: (PeerIdentity | undefined)[] = [];
  running.service.get = (_, { origin }) => {
    identities.push(origin.identity);
    return {};
  };
  return { ...running, identities };
}

describe.runIf(hasOpenssl)("TLS", () => {
  const pki = sharePki();

  function clientOf(port: number, own?: Identity): GrpcClient {
    const ca = pki.testCa.root.cert;
    // grpc-js would send the IP address as the server name, which Node.js 26 rejects.
    const options = { "grpc.ssl_target_name_override": "localhost" };
    return new GrpcClient(port, service, credentials.createSsl(ca, own?.key, own?.cert), options);
  }

  test("the provider's certificate is used, and clients need none", async () => {
    const { port, identities } = await start(pki.serverTls());
    await clientOf(port).call(Get, {});
    expect(identities).toEqual([undefined]);
    await expect(new GrpcClient(port, service).call(Get, {})).rejects.toMatchObject({
      code: status.UNAVAILABLE,
    });
  });

  test("with mTLS handlers see the client's identity, and untrusted clients are rejected", async () => {
    const { port, identities } = await start(pki.mutualTls());
    await clientOf(port, pki.alice).call(Get, {});
    expect(identities).toMatchObject([{ authorized: true, subject: "O=Tests\nCN=alice" }]);
    await expect(clientOf(port).call(Get, {})).rejects.toMatchObject({ code: status.UNAVAILABLE });
  });

  test("with allowPlain the same port accepts plaintext clients", async () => {
    const { port, identities } = await start(pki.serverTls({ allowPlain: true }));
    await clientOf(port).call(Get, {});
    await new GrpcClient(port, service).call(Get, {});
    expect(identities).toEqual([undefined, undefined]);
  });
});
