import { toRequestSource, type Requests } from "../../rpc/client/requestSource.js";
import type {
  CallOptions,
  Interceptor,
  MessageStream,
  MethodDescriptor,
  MprpcController,
  RpcChannel,
  RpcProviderOptions,
  RpcService,
} from "../../rpc/index.js";
import { streamMessages } from "../../rpc/interceptor.js";
import { callServerStream } from "../../rpc/messageStream.js";
import { streamsReplies } from "../../rpc/service.js";
import { callUnary, settle } from "../../rpc/stub.js";
import { bytes } from "../support/bytes.js";
import type { GetArgs, GetReply } from "../support/kvServerRpc.js";
import { methodsOf } from "./streamSupport.js";
import { serve } from "./support.js";

type Request = GetArgs.$Properties;
type Reply = GetReply.$Properties;

const method = methodsOf("Upload");

/** Joins the client's strings into a single reply. */
export const joinMethod = method(0, "Join", "client_stream");
/** Echoes each string. */
export const echoMethod = method(1, "Echo", "bidi_stream");

export type Texts = AsyncIterable<GetArgs>;

/** A service with client-streaming methods. Tests can replace its handlers. */
export class Upload implements RpcService {
  readonly descriptor = {
    name: "Upload",
    fullName: "test.Upload",
    methods: [joinMethod, echoMethod] as MethodDescriptor[],
  };
  /** The controllers of all calls, in order. */
  readonly controllers: MprpcController[] = [];
  join: (requests: Texts, controller: MprpcController) => Reply | Promise<Reply> = joined;
  echo: (requests: Texts, controller: MprpcController) => AsyncIterable<Reply> = echoed;

  callMethod(
    _method: MethodDescriptor,
    controller: MprpcController,
    request: unknown,
    done: (response: unknown) => void,
  ): void {
    this.controllers.push(controller);
    settle(this.join(request as Texts, controller), controller, done);
  }

  callStream(
    _method: MethodDescriptor,
    controller: MprpcController,
    request: unknown,
  ): AsyncIterable<unknown> {
    this.controllers.push(controller);
    return this.echo(request as Texts, controller);
  }
}

async function joined(requests: Texts): Promise<Reply> {
  const texts: string[] = [];
  for await (const { Key } of requests) texts.push(Buffer.from(Key).toString());
  return { Value: bytes(texts.join(" ")) };
}

async function* echoed(requests: Texts): AsyncGenerator<Reply> {
  for await (const { Key } of requests) yield { Value: Key };
}

export async function startUpload(options: RpcProviderOptions = {}) {
  const upload = new Upload();
  return { upload, ...(await serve([upload], options)) };
}

/** Repeats a failed call once. A reply stream must fail before its first message. */
export const retryOnce: Interceptor = (next) => async (call) => {
  if (!streamsReplies(call.method)) return next(call).catch(() => next(call));
  async function* messages() {
    try {
      yield* streamMessages(await next(call));
    } catch {
      yield* streamMessages(await next(call));
    }
  }
  return { kind: "server_stream", messages: messages() };
};

/** Wraps each string in a request. */
export const keys = (...texts: string[]): Request[] => texts.map((text) => ({ Key: bytes(text) }));

export async function join(
  channel: RpcChannel,
  requests: Requests<Request>,
  options?: CallOptions | MprpcController,
): Promise<string> {
  const any: MethodDescriptor<unknown, GetReply> = joinMethod;
  const { Value } = await callUnary(channel, any, toRequestSource(any, requests), options);
  return Buffer.from(Value).toString();
}

export function echo(
  channel: RpcChannel,
  requests: Requests<Request>,
  options?: CallOptions | MprpcController,
): MessageStream<GetReply> {
  const any: MethodDescriptor<unknown, GetReply> = echoMethod;
  return callServerStream(channel, any, toRequestSource(any, requests), options);
}
