import type {
  GetArgs as GetRequest,
  PutAppendArgs as PutAppendRequest,
} from "../../proto/kvCodecs.js";
import type {
  KeepAliveReply,
  KeepAliveRequest,
  KvReply,
  ReadRequest,
  WatchReply,
  WatchRequest,
  WriteRequest,
} from "../../proto/keyValue.js";
import type { Init } from "../../proto/keyValueCodecs.js";
import type { ServerStatus } from "../../proto/status.js";
import type { MethodDescriptor } from "../../rpc/api/service.js";
import type { RpcStatus } from "../../rpc/api/status.js";

/** The revision of the wire format that a node speaks; 0 before the first reply of each connection. */
export type Revision = 0 | 1 | 2;

export type { GetRequest, PutAppendRequest };
export type { PeerStatus, ServerStatus } from "../../proto/status.js";

/** What the replies to PutAppend, Get and OpenSession have in common. */
export interface ServerReply {
  readonly Err: Uint8Array;
  readonly LeaderHint: number;
  /** Only in the reply to a Get. May be a view of a received chunk, which never changes. */
  readonly Value?: Uint8Array;
}

/** An attempt that ended without a reply message. */
export interface AttemptFailure {
  /** Never OK. */
  readonly status: RpcStatus;
  readonly text: string;
  /** False: the request has certainly not left this process. */
  readonly sent: boolean;
}

/** Called exactly once, after the function that it was passed to has returned. */
export type AttemptDone<Reply> = (reply: Reply | null, failure: AttemptFailure | null) => void;

/** A running attempt. */
export interface Attempt {
  /** Whether the node may have received the request. */
  readonly sent: boolean;
  /** Cancels the attempt; `done` may still be called. */
  startCancel(): void;
}

/** The replies of a Watch. The node may send only a little more than was taken from here. */
export interface WatchStream {
  /** Rejects with an RpcError when the stream has failed. */
  next(): Promise<IteratorResult<WatchReply, undefined>>;
  /** Ends the stream. A running `next` settles. */
  cancel(): void;
}

type CallMethod = <Request, Reply>(
  method: MethodDescriptor<Request, Reply>,
  request: Request,
  timeoutMs: number,
  done: AttemptDone<Reply>,
) => Attempt;

/**
 * One node, as the Clerk calls it. Every attempt ends within `timeoutMs`, except that it continues
 * while a reply is arriving.
 */
export interface ServerNode {
  /** `host:port` of the connection, or of the last attempt to connect. */
  readonly address: string;
  readonly revision: Revision;
  /** Whether the node refused, on this connection, to open a session, because C++ nodes share its log. */
  readonly refusesSessions: boolean;
  /** Whether the node has said, on this connection, that it does not know the service `KeyValue`. */
  readonly lacksKeyValue: boolean;
  write(request: Init<WriteRequest>, timeoutMs: number, done: AttemptDone<KvReply>): Attempt;
  read(request: Init<ReadRequest>, timeoutMs: number, done: AttemptDone<KvReply>): Attempt;
  keepAlive(
    request: Init<KeepAliveRequest>,
    timeoutMs: number,
    done: AttemptDone<KeepAliveReply>,
  ): Attempt;
  watch(request: Init<WatchRequest>): WatchStream;
  openSession(clientId: Uint8Array, timeoutMs: number, done: AttemptDone<ServerReply>): Attempt;
  putAppend(request: PutAppendRequest, timeoutMs: number, done: AttemptDone<ServerReply>): Attempt;
  get(request: GetRequest, timeoutMs: number, done: AttemptDone<ServerReply>): Attempt;
  status(timeoutMs: number, done: AttemptDone<ServerStatus>, probePeers?: boolean): Attempt;
  /** Calls a method of any other service. Without this, the Clerk does not notice when the members change. */
  readonly call?: CallMethod | undefined;
  close(): void;
}
