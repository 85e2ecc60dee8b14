import { validateHeaderName, validateHeaderValue } from "node:http";
import { emptyBuffer } from "../../lib/bytes.js";
import { ByteWriter } from "../byteWriter.js";
import { takeTurn } from "../connection/threadScheduler.js";
import type { MprpcController } from "../mprpcController.js";
import { registerMethod, type RegisteredMethod } from "../server/methodTable.js";
import { isFault } from "../server/serverErrors.js";
import type { Codec, MethodDescriptor, RpcService } from "../service.js";
import { RpcError } from "../status.js";
import { isAsyncIterable, toAsyncIterable } from "../streamSource.js";
import { toPairs } from "./dialect.js";
import type { AddCors } from "./dialectCall.js";
import { HttpCall, type HttpCallOwner, type HttpRequest } from "./httpCall.js";
import { abbreviate, HttpError, httpStatuses } from "./httpError.js";
import type { HeaderList, HttpStream } from "./transport.js";

/**
 * Handles GET requests for one path. A string result is sent as plain text, an `HttpBody` as it is, an async iterable as
 * server-sent events, and anything else as JSON. An `HttpError` is sent as plain text. `controller` has the client's
 * origin, takes response headers as `replyMetadata`, and is canceled if the client disconnects.
 */
export type HttpPage = (
  query: URLSearchParams,
  controller: MprpcController,
  headers: Readonly<Record<string, string>>,
) => unknown;

/** The result of an `HttpPage` that is neither text nor JSON. */
export class HttpBody {
  /** The media type, such as `text/html; charset=utf-8`. */
  readonly contentType: string;
  /** Must not be modified. */
  readonly bytes: Uint8Array;

  /** Creates a body. A string is encoded as UTF-8. */
  constructor(contentType: string, content: Uint8Array | string) {
    this.contentType = contentType;
    this.bytes = typeof content === "string" ? Buffer.from(content) : content;
  }
}

/** Estimated memory of a response that waits to be flushed, even if it has no body. */
const responseOverheadBytes = 1024;
const textType = "text/plain; charset=utf-8";
const eventsType = "text/event-stream";
const framingHeaders: ReadonlySet<string> = new Set([
  "content-length",
  "trailer",
  "transfer-encoding",
]);
const ignoredBody: Codec<unknown> = { encode() {}, decode: () => null };
const method: MethodDescriptor = {
  serviceName: "HTTP",
  name: "GET",
  index: 0,
  kind: "server_stream",
  request: ignoredBody,
  response: ignoredBody,
};
const service: RpcService = {
  descriptor: { name: "HTTP", fullName: "HTTP", methods: [method] },
  // This gives pages a reserve above the limit on calls, so that health checks still work when clients have reached it.
  authenticates: true,
  callMethod() {},
};
/** Each page counts as a method of its own. */
const registered = new WeakMap<HttpPage, RegisteredMethod>();

/** A request for a page. It is admitted, charged and canceled as a call that streams its replies. */
export class PageCall extends HttpCall {
  readonly #owner: HttpCallOwner;
  readonly #response: PlainResponse;

  /** @param queue identifies the page, so that a flood of requests for another one does not delay it. */
  constructor(
    owner: HttpCallOwner,
    request: HttpRequest,
    response: PlainResponse,
    render: () => unknown,
    queue: HttpPage,
  ) {
    const offered = registered.get(queue) ?? registerMethod(service, method);
    registered.set(queue, offered);
    const callStream = () => renderParts(render, queue, request.controller);
    super(owner, { ...offered, service: { ...service, callStream } }, request);
    this.#owner = owner;
    this.#response = response;
    this.body.onMessage(emptyBuffer, 0, 0);
    this.body.getWindow();
  }

  override onData(_: Buffer, start: number, end: number): void {
    this.http.consume(end - start);
  }

  /** The response stays charged until the client has read it. */
  override sendMessage(_: unknown, part: HttpBody | HttpError): number {
    const { account } = this.#owner;
    const bytes = responseOverheadBytes + (part instanceof HttpBody ? part.bytes.length : 0);
    const error = account.addQueued(bytes);
    if (error !== null) this.fail(error);
    else if (part instanceof HttpBody && part.contentType === eventsType) {
      this.sendHeaders();
      this.writeMessage(toWriter(part));
    } else this.#sendWhole(part);
    this.#owner.whenFlushed(() => account.addQueued(-bytes));
    return bytes;
  }

  override writeStatus(): void {
    const { controller } = this;
    const text = isFault(controller) ? "internal error" : controller.errorText();
    this.#sendWhole(new HttpError(httpStatuses[controller.status], text));
  }

  #sendWhole(result: HttpBody | HttpError): void {
    if (this.hasSentHeaders) return this.writeEnd();
    this.hasSentHeaders = true;
    sendResponse(this.#response, result, this.controller.replyMetadataFields);
  }

  protected writeHeaders(metadata: HeaderList): void {
    this.http.respond(
      this.#response.addCors([":status", "200", "content-type", eventsType, ...metadata]),
    );
  }

  protected writeMessage(body: ByteWriter): void {
    this.http.send(body);
  }

  protected writeEnd(): void {
    this.http.end([]);
  }
}

async function* renderParts(
  render: () => unknown,
  queue: unknown,
  controller: MprpcController,
): AsyncGenerator<HttpBody | HttpError> {
  await takeTurn(queue);
  if (controller.isCanceled()) return;
  try {
    const result = await render();
    if (result instanceof RpcError) throw result;
    if (result instanceof HttpBody) {
      checkHeader("content-type", result.contentType);
      yield result;
    } else if (typeof result === "string") yield new HttpBody(textType, result);
    else if (!isAsyncIterable(result))
      yield new HttpBody("application/json", JSON.stringify(result ?? null));
    else
      for await (const event of await toAsyncIterable(result, controller))
        yield new HttpBody(eventsType, `data: ${JSON.stringify(event)}\n\n`);
  } catch (error) {
    if (!(error instanceof HttpError)) throw error;
    yield toSendable(error);
  }
}

/** @throws RangeError or TypeError if the status or a header, which may come from a visitor, can't be sent. */
function toSendable({ status, message, headers }: HttpError): HttpError {
  if (!Number.isInteger(status) || status < 200 || status > 599)
    throw new RangeError("the status of a page's HttpError must be an integer from 200 to 599");
  const fields = toPairs(headers).flatMap(([name, value]: [string, string | number]) => {
    // JavaScript callers may pass a number, as node:http allows.
    const text = typeof value === "number" ? String(value) : value;
    checkHeader(name, text);
    return [name.toLowerCase(), text];
  });
  return new HttpError(status, message, fields);
}

function checkHeader(name: string, value: string): void {
  try {
    if (typeof value !== "string") throw new TypeError("the value is not a string");
    validateHeaderName(name);
    validateHeaderValue(name, value);
  } catch (cause) {
    const problem = `a page returned the invalid header ${JSON.stringify(abbreviate(name))}`;
    throw new TypeError(`${problem}: encode a visitor's text with encodeURIComponent`, { cause });
  }
  if (framingHeaders.has(name.toLowerCase()))
    throw new TypeError(
      `a page can't set the header ${name}, which the server controls: remove it`,
    );
}

export interface PlainResponse {
  readonly stream: HttpStream;
  /** The request headers by name. */
  readonly fields: Readonly<Record<string, string>>;
  readonly addCors: AddCors;
}

export function sendResponse(
  { stream, fields, addCors }: PlainResponse,
  result: HttpBody | HttpError,
  others: HeaderList = [],
  status = 200,
): void {
  const isError = result instanceof HttpError;
  const body = isError ? new HttpBody(textType, `${result.message}\n`) : result;
  const headers = [
    ":status",
    String(isError ? result.status : status),
    "content-type",
    body.contentType,
  ];
  headers.push("x-content-type-options", "nosniff", ...others, ...(isError ? result.headers : []));
  // The length comes last, because node:http throws for a non-ASCII content-disposition that follows it.
  stream.respond(addCors([...headers, "content-length", String(body.bytes.length)]));
  if (fields[":method"] !== "HEAD" && body.bytes.length > 0) stream.send(toWriter(body));
  stream.end([]);
}

function toWriter({ bytes }: HttpBody): ByteWriter {
  return new ByteWriter(16, true).borrowRaw(bytes);
}
