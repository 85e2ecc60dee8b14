import { matchAcrossCopies } from "../../lib/errors.js";
import { RpcStatus } from "../status.js";

/** An error that is returned to the client with the given HTTP status. */
export class HttpError extends Error {
  /** The HTTP status code, such as 404. */
  readonly status: number;
  /** Additional response headers: alternating lowercase names and values. */
  readonly headers: readonly string[];

  /** Creates an error for an `HttpPage` to throw. `text` becomes the response body. */
  constructor(status: number, text: string, headers: readonly string[] = []) {
    super(text);
    this.status = status;
    this.headers = headers;
  }

  static {
    matchAcrossCopies(this, "HttpError");
  }
}

/** The HTTP status of each call status, as specified for `google.rpc.Code`. */
export const httpStatuses: Readonly<Record<RpcStatus, number>> = {
  [RpcStatus.OK]: 200,
  [RpcStatus.CANCELLED]: 499,
  [RpcStatus.UNKNOWN]: 500,
  [RpcStatus.INVALID_ARGUMENT]: 400,
  [RpcStatus.DEADLINE_EXCEEDED]: 504,
  [RpcStatus.NOT_FOUND]: 404,
  [RpcStatus.ALREADY_EXISTS]: 409,
  [RpcStatus.PERMISSION_DENIED]: 403,
  [RpcStatus.RESOURCE_EXHAUSTED]: 429,
  [RpcStatus.FAILED_PRECONDITION]: 400,
  [RpcStatus.ABORTED]: 409,
  [RpcStatus.OUT_OF_RANGE]: 400,
  [RpcStatus.UNIMPLEMENTED]: 501,
  [RpcStatus.INTERNAL]: 500,
  [RpcStatus.UNAVAILABLE]: 503,
  [RpcStatus.DATA_LOSS]: 500,
  [RpcStatus.UNAUTHENTICATED]: 401,
};

const maxEchoedLength = 200;

/** Truncates a client's input for an error message. A rejected request is charged to nobody, so its response must be small. */
export function abbreviate(input: string): string {
  return input.length > maxEchoedLength ? `${input.slice(0, maxEchoedLength)}...` : input;
}
