import { readFileSync } from "node:fs";
import { expect, it } from "vitest";

/** Names that an entry point exports, types included. */
function exportedNames(file: string): string[] {
  const source = readFileSync(new URL(`../../rpc/${file}`, import.meta.url), "utf8");
  expect(source).not.toMatch(/export (?:type )?\*/);
  const lists = [...source.matchAll(/export (?:type )?\{([^}]*)\}/g)];
  const listed = lists.flatMap(([, list]) => list!.replaceAll("type ", "").match(/\w+/g) ?? []);
  const declared = [...source.matchAll(/export (?:function|const) (\w+)/g)].map(
    ([, name]) => name!,
  );
  return [...listed, ...declared].toSorted();
}

it.each([
  [
    "index.ts",
    "Address Authenticator BalancePolicy BalancedChannel BalancedChannelOptions CallNext CallOptions CallOrigin " +
      "ChannelCredentials ChannelOptions ChannelState ClientTlsOptions Codec ErrorDetail InterceptedCall " +
      "InterceptedReply Interceptor MessageStream Metadata MetadataInit MetadataValue MethodDescriptor MethodKind " +
      "MprpcChannel MprpcChannelOptions MprpcController NamedCodec PeerIdentity Principal RetryPolicy RpcChannel " +
      "RpcError RpcErrorOptions RpcOptions RpcProvider RpcProviderOptions RpcService RpcStatus RpcStatusName " +
      "ServerAddress ServerErrorContext ServerTlsOptions ServiceDescriptor StreamFlow StreamOutput " +
      "StreamReply StreamSink StreamSource TlsCredentials TlsFilePaths TlsFiles TlsSource UnaryChannel UnaryReply " +
      "anyNodeName getCertificateExpiry createClientTlsOptions detail findDetail interceptChannel getCertificateNodeIds getNodeDnsName " +
      "packAny unpackAny rpcDefaults streamsReplies streamsRequests tlsDirectory traceChannel traceService",
  ],
  [
    "runtime.ts",
    "ByteWriter CallOptions MessageStream MethodDescriptor MprpcController NamedCodec Oneof RpcChannel " +
      "RpcService ServiceDescriptor UnaryChannel assignFields callServerStream callUnary checkDepth checkGroupEnded " +
      "checkRequired defineEnum defineMessage emptyBytes fromBase64 hasOwn keys parseKey setEntry toRequestSource " +
      "settle unimplemented",
  ],
])("%s exports these names and no others", (file, names) => {
  expect(exportedNames(file).join(" ")).toBe(names.split(" ").toSorted().join(" "));
});
