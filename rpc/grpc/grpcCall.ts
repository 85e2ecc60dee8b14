import type { ByteWriter } from "../byteWriter.js";
import { HttpCall, type HttpCallOwner, type HttpRequest } from "../http/httpCall.js";
import type { HeaderList } from "../http/transport.js";
import type { RegisteredMethod } from "../server/methodTable.js";
import type { CallStatus } from "../status.js";
import {
  formatStatus,
  maxGrpcErrorHeaderBytes,
  replyHeaders,
  withMetadata,
} from "./grpcHeaders.js";
import { GzipReplies } from "./gzipReplies.js";

/** The server side of a gRPC call. */
export class GrpcCall extends HttpCall {
  constructor(owner: HttpCallOwner, offered: RegisteredMethod, request: HttpRequest) {
    super(owner, offered, request);
    if (request.head.wantsGzipReplies && request.authError === null)
      this.http = new GzipReplies(request.stream, () => this.onReady(), owner);
  }

  protected override get maxErrorHeaderBytes(): number {
    return maxGrpcErrorHeaderBytes;
  }

  protected writeHeaders(metadata: HeaderList): void {
    this.http.respond(withMetadata(replyHeaders, metadata));
  }

  protected writeMessage(body: ByteWriter): void {
    this.http.send(body);
  }

  protected writeEnd(status: CallStatus, metadata: HeaderList): void {
    const trailers = withMetadata(formatStatus(status), metadata);
    // Without reply metadata or a message, the response is Trailers-Only.
    this.http.end(this.hasSentHeaders ? trailers : [...replyHeaders, ...trailers]);
  }
}
