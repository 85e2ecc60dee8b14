import { GetArgsCodec, GetReplyCodec, type GetArgs, type GetReply } from "../../proto/index.js";
import {
  RpcProvider,
  type CallOptions,
  type MessageStream,
  type MethodDescriptor,
  type MethodKind,
  type MprpcController,
  type RpcChannel,
  type RpcProviderOptions,
  type RpcService,
} from "../../rpc/index.js";
import { callUnary, settle } from "../../rpc/api/stub.js";
import { callServerStream } from "../../rpc/client/messageStream.js";
import { toRequestSource, type Requests } from "../../rpc/client/requestSource.js";
import { bytes, closeLater } from "./support.js";

type Request = GetArgs.$Properties;
type Reply = GetReply.$Properties;

const method = (
  index: number,
  name: string,
  kind: MethodKind,
): MethodDescriptor<Request, GetReply> => ({
  serviceName: "Upload",
  name,
  index,
  request: GetArgsCodec,
  response: GetReplyCodec,
  kind,
});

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

interface RunningUpload {
  readonly provider: RpcProvider;
  readonly upload: Upload;
  readonly port: number;
  readonly errors: Error[];
}

export async function startUpload(options: RpcProviderOptions = {}): Promise<RunningUpload> {
  const errors: Error[] = [];
  const provider = new RpcProvider({ onError: (error) => errors.push(error), ...options });
  const upload = new Upload();
  provider.notifyService(upload);
  const { port } = await provider.run("127.0.0.1", 0);
  closeLater(() => provider.close(0));
  return { provider, upload, port, errors };
}

/** Wraps each string in a request. */
export const keys = (...texts: string[]): Request[] => texts.map((text) => ({ Key: bytes(text) }));

export async function join(
  channel: RpcChannel,
  requests: Requests<Request>,
  options?: CallOptions | MprpcController,
): Promise<string> {
  const any: MethodDescriptor<unknown, GetReply> = joinMethod;
  const { Value } = await callUnary(channel, any, toRequestSource(requests), options);
  return Buffer.from(Value).toString();
}

export function echo(
  channel: RpcChannel,
  requests: Requests<Request>,
  options?: CallOptions | MprpcController,
): MessageStream<GetReply> {
  const any: MethodDescriptor<unknown, GetReply> = echoMethod;
  return callServerStream(channel, any, toRequestSource(requests), options);
}
