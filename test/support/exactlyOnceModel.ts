import type { PutAppendRequest } from "../../clerk/calls/serverNode.js";
import { replicated } from "../../proto/limits.js";

interface ModelSession {
  /** Low-water mark: requests with lower IDs are ignored. */
  mark: number;
  readonly results: Map<number, string>;
}

/** A minimal model of exactly-once write semantics; see kvServerRPC.proto. */
export class ExactlyOnceModel {
  readonly data = new Map<string, string>();
  /** Requests that a correct client would not send. */
  readonly violations: string[] = [];
  readonly #sessions = new Map<string, ModelSession>();
  readonly #lastIds = new Map<string, number>();

  open(clientId: string): void {
    if (!this.#sessions.has(clientId))
      this.#sessions.set(clientId, { mark: 1, results: new Map() });
  }

  expireAll(): void {
    this.#sessions.clear();
  }

  apply(request: PutAppendRequest): string {
    const clientId = Buffer.from(request.ClientId).toString("hex");
    if (request.FirstUnfinished === 0) return this.#applyV1(clientId, request);
    const session = this.#sessions.get(clientId);
    if (session === undefined) return "ErrSessionExpired";
    this.#checkWindow(session, request);
    session.mark = Math.max(session.mark, request.FirstUnfinished);
    for (const id of session.results.keys()) if (id < session.mark) session.results.delete(id);
    if (request.RequestId < session.mark) return "OK";
    const earlier = session.results.get(request.RequestId);
    if (earlier !== undefined) return earlier;
    this.#write(request);
    session.results.set(request.RequestId, "OK");
    return "OK";
  }

  /** Protocol v1 clients: every ID up to the last applied one is a duplicate. */
  #applyV1(clientId: string, request: PutAppendRequest): string {
    if (request.RequestId > (this.#lastIds.get(clientId) ?? 0)) {
      this.#lastIds.set(clientId, request.RequestId);
      this.#write(request);
    }
    return "OK";
  }

  #checkWindow(session: ModelSession, { RequestId, FirstUnfinished }: PutAppendRequest) {
    if (RequestId < FirstUnfinished)
      this.violations.push(`id ${RequestId} is below the request's FirstUnfinished`);
    const first = Math.max(session.mark, FirstUnfinished);
    if (RequestId >= first + replicated.maxSessionWindow) {
      this.violations.push(`id ${RequestId} is beyond the window that starts at ${first}`);
    }
  }

  #write({ Key, Value, Op }: PutAppendRequest): void {
    const key = Buffer.from(Key).toString();
    const before = Buffer.from(Op).toString() === "Append" ? (this.data.get(key) ?? "") : "";
    this.data.set(key, before + Buffer.from(Value).toString());
  }
}
