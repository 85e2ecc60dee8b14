import { hasLeader } from "../../../cluster/replica/linearizableReads.js";
import { RequestError } from "../../../cluster/requestError.js";
import { Fifo } from "../../../lib/fifo.js";
import { replicated } from "../../../proto/limits.js";
import { tag } from "../../../rpc/handCodec.js";
import type { MprpcController } from "../../../rpc/mprpcController.js";
import type { StreamOutput, StreamSource } from "../../../rpc/service.js";
import type { RpcError } from "../../../rpc/status.js";
import type { Backend } from "./backend.js";
import { toLeaseId } from "./convert.js";
import { etcdError, toEtcdError } from "./etcdErrors.js";
import type { etcdserverpb as pb } from "./gen/messages.js";

/**
 * Serves one `LeaseKeepAlive` call. A client renews all its leases over one stream, so the requests that arrive during a
 * renewal share the next one.
 *
 * It is not an async generator, because `KeepAliveOnce` opens and cancels a stream for every renewal, and canceling a
 * generator costs an exception.
 */
export class KeepAliveStream implements StreamSource {
  readonly #backend: Backend;
  readonly #requests: AsyncIterator<pb.LeaseKeepAliveRequest>;
  readonly #controller: MprpcController;
  #output!: StreamOutput;
  #waiting: bigint[] = [];
  readonly #responses = new Fifo<object>();
  #isReading = false;
  #isRenewing = false;
  /** True once no more requests will be read. */
  #isEnding = false;
  #isStopped = false;

  constructor(
    backend: Backend,
    requests: AsyncIterable<pb.LeaseKeepAliveRequest>,
    controller: MprpcController,
  ) {
    this.#backend = backend;
    this.#requests = requests[Symbol.asyncIterator]();
    this.#controller = controller;
  }

  start(output: StreamOutput): void {
    this.#output = output;
    this.#advance();
  }

  onReady(): void {
    this.#advance();
  }

  onStopped(): void {
    this.#isStopped = true;
    this.#advance();
  }

  #advance(): void {
    const [output, responses] = [this.#output, this.#responses];
    if (this.#isStopped) return this.#isRenewing ? undefined : output.end();
    while (responses.length > 0 && output.ready) output.send(responses.shift());
    if (!this.#isRenewing && responses.length === 0) {
      if (this.#waiting.length > 0) this.#renew(this.#waiting.splice(0));
      else if (this.#isEnding) output.end();
    }
    if (!this.#isReading && !this.#isEnding && this.#waiting.length < replicated.maxRequestItems)
      this.#read();
  }

  #read(): void {
    this.#isReading = true;
    this.#requests.next().then(
      ({ done, value }) => {
        this.#isReading = false;
        if (done === true) this.#isEnding = true;
        else if (!this.#isEnding) this.#waiting.push(value.ID);
        this.#advance();
      },
      (error: unknown) => {
        if (!this.#isStopped) this.#fail(error);
        this.#advance();
      },
    );
  }

  #renew(ids: readonly bigint[]): void {
    this.#isRenewing = true;
    const request = { leases: ids.filter((id) => id !== 0n).map(toLeaseId), queryOnly: false };
    this.#backend.store.keepAlive(request, this.#controller, {}, (reply) => {
      this.#isRenewing = false;
      let at = 0;
      if (reply instanceof RequestError)
        this.#fail(toKeepAliveError(reply, this.#backend, this.#controller));
      else for (const id of ids) this.#respond(id, id === 0n ? 0 : reply[at++]!);
      this.#advance();
    });
  }

  #respond(id: bigint, ttlMs: number): void {
    // On a nearly full disk, a lease is not renewed and may have less than a second left. That would be rounded to a
    // TTL of 0, which means that the lease has expired, so report a timeout instead.
    if (ttlMs > 0 && ttlMs < 1000) return this.#fail(etcdError("timeout"));
    const response = this.#backend.createResponse(this.#backend.store.revision, (writer) => {
      if (id !== 0n) writer.uint32(tag.varint2).bigInt64(id);
      writer.field(tag.varint3, Math.floor(ttlMs / 1000));
    });
    this.#responses.push(response);
  }

  /** Ends the stream with `error`, after the responses to the requests that have been served. */
  #fail(error: unknown): void {
    if (!this.#controller.failed()) this.#controller.setThrown(error);
    this.#isEnding = true;
    this.#waiting = [];
  }
}

export function toKeepAliveError(
  error: RequestError,
  { raft }: Backend,
  controller: MprpcController,
): RpcError {
  const lacksLeader = error.reason === "timeout" && !hasLeader(raft);
  return lacksLeader ? etcdError("noLeader") : toEtcdError(error, controller);
}
