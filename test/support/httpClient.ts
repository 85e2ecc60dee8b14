import { once } from "node:events";
import { request, type IncomingMessage } from "node:http";
import { connect, type IncomingHttpHeaders } from "node:http2";
import { request as requestTls } from "node:https";
import { createInterface } from "node:readline";
import type { Readable, Writable } from "node:stream";
import { text as readText } from "node:stream/consumers";
import type { SecureContextOptions } from "node:tls";

export interface HttpOptions {
  /** Default: POST if there is a body, else GET. */
  readonly method?: string;
  readonly headers?: Record<string, string>;
  /** With null, the request stays open. */
  readonly body?: string | Buffer | null;
  readonly version?: 1 | 2;
  readonly tls?: SecureContextOptions;
}

interface HttpResponse {
  readonly status: number;
  readonly headers: IncomingHttpHeaders;
  readonly body: Readable;
}

/** Starts a request on a connection of its own. */
export function openHttp(url: string, options: HttpOptions = {}) {
  const { body, headers, tls, method = body === undefined ? "GET" : "POST" } = options;
  let output: Writable;
  let response: Promise<HttpResponse>;
  let abort: () => void;
  if (options.version === 2) {
    const { origin, pathname, search } = new URL(url);
    const session = connect(origin, tls).on("error", () => {});
    const head = { ":method": method, ":path": pathname + search, ...headers };
    const stream = session.request(head, { endStream: body === undefined });
    output = stream;
    abort = () => session.destroy();
    response = once(stream, "response").then(([fields]) => ({
      status: fields[":status"],
      headers: fields,
      body: stream,
    }));
  } else {
    const send = url.startsWith("https") ? requestTls : request;
    const all = { connection: "keep-alive", ...headers };
    const sent = send(url, { method, headers: all, agent: false, ...tls });
    if (body === null) sent.flushHeaders();
    output = sent;
    abort = () => void sent.destroy();
    response = (once(sent, "response") as Promise<IncomingMessage[]>).then(([message]) => ({
      status: message!.statusCode!,
      headers: message!.headers,
      body: message!.on("error", () => {}),
    }));
  }
  output.on("error", () => {});
  response.catch(() => {});
  if (body !== null) output.end(body);
  let lines: AsyncIterator<string, undefined> | undefined;
  /** Returns undefined at the end of the response. */
  const readLine = async (): Promise<string | undefined> => {
    lines ??= createInterface((await response).body)[Symbol.asyncIterator]();
    return (await lines.next()).value;
  };
  return { output, response, readLine, abort };
}

export async function requestHttp(url: string, options: HttpOptions = {}) {
  const { response, abort } = openHttp(url, options);
  try {
    const { status, headers, body } = await response;
    return { status, headers, text: await readText(body) };
  } finally {
    abort();
  }
}
