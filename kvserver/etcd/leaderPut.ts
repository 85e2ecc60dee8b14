import { mayHaveExecuted } from "../../clerk/calls/outcome.js";
import type { Session } from "../../clerk/calls/session.js";
import { noBytes } from "../../lib/bytes.js";
import { OperationKind, Outcome, type KvOperation, type KvReply } from "../../proto/keyValue.js";
import { writeMethod, writeRequestCodec, type ReceivedWrite } from "../../proto/keyValueCodecs.js";
import { none } from "../../proto/keyValueParts.js";
import type { RpcService } from "../../rpc/api/service.js";
import { MprpcController } from "../../rpc/mprpcController.js";
import { encoded, ownOrigin } from "./localCalls.js";

/**
 * Fast path for a plain put on the leader. Calls the `KeyValue` service directly and falls back to the Clerk only on
 * failure, which makes puts at least 10% faster. The put has a request ID in the Clerk's session, so retries are
 * deduplicated.
 */
export class LeaderPut implements ReceivedWrite {
  readonly session: Session;
  readonly clientId: Uint8Array;
  readonly requestId: number;
  readonly firstUnfinished: number;
  readonly compares = none;
  readonly operations: readonly KvOperation[];
  readonly otherwise = none;

  constructor(session: Session, operations: readonly KvOperation[]) {
    this.session = session;
    this.clientId = session.clientId;
    this.requestId = session.begin();
    this.firstUnfinished = session.firstUnfinished;
    this.operations = operations;
  }

  /** Valid until the next local call. The service copies it into the log synchronously. */
  get encoded(): Uint8Array {
    return encoded(writeRequestCodec, this);
  }

  /** `done` receives the revision, or 0 if the put must be retried. `isAmbiguous` means it may have been applied. */
  send(service: RpcService, done: (revision: number, isAmbiguous: boolean) => void): void {
    const attempt = new MprpcController();
    attempt.origin = ownOrigin;
    service.callMethod(writeMethod, attempt, this, (response) => {
      if (attempt.failed())
        return done(
          0,
          mayHaveExecuted({ status: attempt.status, text: attempt.errorText(), sent: true }),
        );
      const { outcome, revision } = response as KvReply;
      done(outcome === Outcome.ok ? revision : 0, false);
    });
  }
}

/** Creates a put operation with every field set, as the decoder would. */
export function plainPut(key: Uint8Array, value: Uint8Array): KvOperation {
  return {
    kind: OperationKind.put,
    key,
    value,
    end: noBytes,
    lease: noBytes,
    ttlMs: 0,
    keepValue: false,
    keepLease: false,
    number: 0,
    read: null,
    previous: false,
    txn: null,
    mustExist: false,
  };
}
