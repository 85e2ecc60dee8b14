import { describe, expect, test } from "vitest";
import type { CallOrigin } from "../../../rpc/index.js";
import { bytes } from "../../support/bytes.js";
import { hasOpenssl } from "../../support/certificates.js";
import { eventually } from "../../support/eventually.js";
import { sharePki } from "../../support/fixtures.js";
import { kvServerRpc_Stub } from "../../support/kvServerRpc.js";
import {
  connectKv,
  openChannel,
  rawClient,
  rawServer,
  settled,
  startProvider,
  text,
  until,
} from "../support.js";
import { kvFrame } from "../wireFrames.js";

/** A port that accepts both TLS and plaintext clients, and a client that tries both. */

const pki = sharePki();

const clientHelloBegin = Buffer.from("160301", "hex");

describe.runIf(hasOpenssl)("a port with allowPlain", () => {
  test("serves both kinds of clients, and handlers can distinguish them", async () => {
    const { port, service } = await startProvider({ tls: pki.serverTls({ allowPlain: true }) });
    const origins: CallOrigin[] = [];
    service.get = (request, { origin }) => {
      origins.push(origin);
      return { Value: request.Key };
    };
    const large = new Uint8Array(300_000).fill(7);
    for (const options of [{ tls: pki.clientTls() }, {}]) {
      const { stub } = connectKv(port, options);
      expect(text((await stub.Get({ Key: bytes("k") })).Value)).toBe("k");
      expect(Buffer.from((await stub.Get({ Key: large })).Value).equals(large)).toBe(true);
    }
    expect(origins.map(({ encrypted }) => encrypted)).toEqual([true, true, false, false]);
    expect(origins.every(({ isPrivate }) => isPrivate)).toBe(true);
  });

  test("a plaintext request may start with the first byte of a ClientHello, and arrive in chunks", async () => {
    const { port } = await startProvider({ tls: pki.serverTls({ allowPlain: true }) });
    const request = [1, 200, 20_000, 3_000_000]
      .map((callId) => kvFrame("Get", callId, Buffer.alloc(0)))
      .find((frame) => frame[0] === clientHelloBegin[0])!;
    const client = await rawClient(port);
    for (const part of [request.subarray(0, 1), request.subarray(1, 2), request.subarray(2)]) {
      client.send(part);
      await settled();
    }
    await client.receive(1);
    expect(client.ending).toBe("open");
  });

  test("silent connections count towards the limit, and are closed after firstRequestTimeoutMs or on close", async () => {
    const tls = pki.serverTls({ allowPlain: true });
    const patient = await startProvider({ tls, maxConnections: 1, firstRequestTimeoutMs: 0 });
    const silent = await rawClient(patient.port);
    expect(await (await rawClient(patient.port)).ended()).toBe("RST");
    expect(silent.ending).toBe("open");
    await patient.provider.close(60_000);
    expect(await silent.ended()).toBe("RST");
    const { port, errors } = await startProvider({ tls, firstRequestTimeoutMs: 50 });
    expect(await (await rawClient(port)).ended()).toBe("RST");
    expect(errors).toEqual([]);
  });
});

/** Returns accepted clients, and a counter of the handshakes that the provider has started. */
async function manyClients(count: number) {
  const { cert, key } = pki.server;
  const credentials = { cert, key };
  const handshakes = { begun: 0 };
  const load = () => {
    handshakes.begun++;
    return credentials;
  };
  const { port } = await startProvider({ tls: { credentials: { load } }, maxConnections: count });
  const clients = await Promise.all(Array.from({ length: count }, () => rawClient(port)));
  // Connections are accepted in order, so the eviction that an extra client causes proves that all were accepted.
  clients.push(await rawClient(port));
  await clients.shift()!.ended();
  handshakes.begun = 0;
  return { port, clients, handshakes };
}

describe.runIf(hasOpenssl)("when many clients start a handshake concurrently", () => {
  test("only a few handshakes are started per tick", async () => {
    const { clients, handshakes } = await manyClients(200);
    for (const client of clients) client.send(clientHelloBegin);
    let maxPerTick = 0;
    await until(() => handshakes.begun > 0, "the first handshake");
    for (let before = 0; before < clients.length;) {
      maxPerTick = Math.max(maxPerTick, handshakes.begun - before);
      before = handshakes.begun;
      await new Promise((resolve) => setImmediate(resolve));
    }
    // The event loop may start another tick between two samples.
    expect(maxPerTick).toBeLessThanOrEqual(8);
  });

  test("the newest handshake is started first, because older clients are about to time out", async () => {
    const { port, clients, handshakes } = await manyClients(400);
    clients.pop()!.socket.destroy();
    await settled();
    for (const client of clients) client.send(clientHelloBegin);
    await new kvServerRpc_Stub(openChannel(port, { tls: pki.clientTls() })).Get({});
    expect(handshakes.begun).toBeLessThan(clients.length);
  });

  test("handshakes of disconnected clients are skipped", async () => {
    const { clients, handshakes } = await manyClients(200);
    for (const { socket } of clients) socket.end(clientHelloBegin);
    await Promise.all(clients.map((client) => client.ended()));
    expect(handshakes.begun).toBeLessThan(clients.length / 2);
  });
});

describe.runIf(hasOpenssl)("a channel with allowPlain", () => {
  const backoff = { minBackoffMs: 1, maxBackoffMs: 1 };

  test("reaches a server before and after it has enabled TLS", async () => {
    const plain = await startProvider();
    const { stub } = connectKv(plain.port, {
      ...backoff,
      tls: pki.clientTls(undefined, { allowPlain: true }),
    });
    const call = () => eventually("a call", () => stub.Get({}).catch(() => false as const));
    await call();
    await plain.provider.close(0);
    const secure = await startProvider({ tls: pki.serverTls() }, plain.port);
    const encrypted: unknown[] = [];
    secure.service.get = (_request, { origin }) => {
      encrypted.push(origin.encrypted);
      return {};
    };
    await call();
    expect(encrypted).toEqual([true]);
  });

  test("without allowPlain, a channel never sends plaintext", async () => {
    const { port, connections } = await rawServer(({ socket }) => {
      socket.once("data", () => socket.resetAndDestroy());
    });
    const { stub } = connectKv(port, { ...backoff, tls: pki.clientTls() });
    await until(() => {
      stub.Get({ Key: bytes("secret") }).catch(() => {});
      return connections.length >= 5;
    }, "five attempts");
    for (const { received } of connections.slice(0, 4)) {
      expect(received.subarray(0, 2).toString("hex")).toBe("1603");
      expect(received.includes("secret")).toBe(false);
    }
  });
});
