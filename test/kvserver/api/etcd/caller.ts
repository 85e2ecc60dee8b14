import {
  Client,
  credentials,
  Metadata,
  type ClientDuplexStream,
  type ServiceError,
} from "@grpc/grpc-js";
import { AuthDescriptor, KVDescriptor } from "../../../../kvserver/api/etcd/gen/services.js";
import { ByteWriter } from "../../../../rpc/byteWriter.js";
import type { MethodDescriptor, ServiceDescriptor } from "../../../../rpc/service.js";
import { eventually } from "../../../support/eventually.js";

/** The result of a call: a reply, or an error status and message. */
export type Outcome =
  | { readonly reply: unknown }
  | { readonly status: number; readonly text: string };

/** Calls the etcd API with the official gRPC client. */
export class Caller {
  /** Auth token, sent with each call unless empty. */
  token = "";
  /** If true, a node without a leader rejects the calls. */
  requiresLeader = false;
  readonly #client: Client;

  constructor(address: string) {
    this.#client = new Client(address, credentials.createInsecure(), {
      "grpc.max_receive_message_length": -1,
    });
  }

  call(
    service: ServiceDescriptor,
    name: string,
    request: unknown,
    signal?: AbortSignal,
  ): Promise<Outcome> {
    const method = service.methods.find((each) => each.name === name)!;
    return new Promise((resolve) => {
      const done = (error: ServiceError | null, reply: unknown): void => {
        if (error === null) resolve({ reply: comparable(reply) });
        else resolve({ status: error.code, text: error.details });
      };
      const path = `/${service.fullName}/${name}`;
      const options = { deadline: Date.now() + 60_000 };
      const call = this.#client.makeUnaryRequest(
        path,
        createEncoder(method),
        (bytes) => method.response.decode(bytes),
        request,
        this.#metadata(),
        options,
        done,
      );
      signal?.addEventListener("abort", () => call.cancel());
    });
  }

  /** Authenticates all subsequent calls as this user. */
  async login(name: string, password: string): Promise<void> {
    const outcome = await this.call(AuthDescriptor, "Authenticate", { name, password });
    this.token = (outcome as { reply: { token: string } }).reply.token;
  }

  stream(service: ServiceDescriptor, name: string): Stream {
    const method = service.methods.find((each) => each.name === name)!;
    const call = this.#client.makeBidiStreamRequest(
      `/${service.fullName}/${name}`,
      createEncoder(method),
      (bytes) => method.response.decode(bytes),
      this.#metadata(),
    );
    return new Stream(call);
  }

  #metadata(): Metadata {
    const metadata = new Metadata({ waitForReady: true });
    if (this.token !== "") metadata.set("token", this.token);
    if (this.requiresLeader) metadata.set("hasleader", "true");
    return metadata;
  }

  /** Waits until a key exists. */
  async untilThere(key: string): Promise<void> {
    await eventually(`the key ${key} to exist`, async () => {
      const range = { key: Buffer.from(key), count_only: true };
      const { reply } = (await this.call(KVDescriptor, "Range", range)) as { reply?: object };
      return reply !== undefined && "count" in reply;
    });
  }

  close(): void {
    this.#client.close();
  }
}

/** A bidirectional streaming call. */
export class Stream {
  readonly #call: ClientDuplexStream<unknown, unknown>;
  readonly #replies: AsyncIterator<unknown>;

  constructor(call: ClientDuplexStream<unknown, unknown>) {
    this.#call = call;
    this.#replies = call[Symbol.asyncIterator]();
  }

  send(request: object): void {
    this.#call.write(request);
  }

  async next(): Promise<unknown> {
    const { value, done } = await this.#replies.next();
    return done === true ? "the end" : comparable(value);
  }

  end(): void {
    this.#call.end();
  }

  cancel(): void {
    this.#call.on("error", () => {}).cancel();
  }
}

export function createEncoder(method: MethodDescriptor): (request: unknown) => Buffer {
  return (request) => {
    const writer = new ByteWriter();
    method.request.encode(request, writer);
    return writer.take();
  };
}

/** Cluster-specific fields that are excluded from comparisons. */
const names = new Set(["cluster_id", "member_id", "raft_term"]);

/** Converts a message to a plain object, omitting empty fields. */
export function comparable(value: unknown): unknown {
  if (value instanceof Uint8Array) return Buffer.from(value).toString("latin1");
  if (typeof value === "bigint") return Number(value);
  if (Array.isArray(value)) return value.map(comparable);
  if (typeof value !== "object" || value === null) return value;
  const fields = Object.entries(value).filter(([name]) => !names.has(name));
  const kept = fields.map(([name, content]) => [name, comparable(content)] as const);
  return Object.fromEntries(kept.filter(([, content]) => !isEmpty(content)));
}

function isEmpty(content: unknown): boolean {
  return (
    content === 0 ||
    content === "" ||
    content === false ||
    content === null ||
    content === undefined ||
    (Array.isArray(content) && content.length === 0)
  );
}
