/** Layers in write-path order. */
export const layers = [
  "socket",
  "frame",
  "call",
  "codec",
  "service",
  "core",
  "driver",
  "log",
  "sync",
  "apply",
  "collector",
  "other",
] as const;

export type Layer = (typeof layers)[number];

/** The first matching pattern wins. Node.js internals have `node:` URLs. */
const layerPatterns: readonly (readonly [RegExp, Layer])[] = [
  [/^node:(fs|internal\/fs)|\/persister\/disk\//, "sync"],
  [/^node:(net|internal\/(stream_base_commons|streams|net))/, "socket"],
  [/\/rpc\/connection\/connection\.js$|\/lib\/turn\.js$/, "socket"],
  [/\/rpc\/frames\/|\/protobuf\/(byteWriter|fieldScan)\.js$|\/lib\/varint\.js$/, "frame"],
  [/\/raft\/transport\/|\/kvserver\/op\/|\/proto\/|\/protobufjs\//, "codec"],
  [/\/rpc\/(protobuf\/|api\/(codec|handCodec)\.js$)/, "codec"],
  [/\/rpc\//, "call"],
  [/\/raft\/core\//, "core"],
  [/\/raft\/persister\//, "log"],
  [/\/raft\//, "driver"],
  [/\/kvserver\/service\/appliedState\.js$/, "apply"],
  [/\/kvserver\/(kvServer\.js$|service\/)/, "service"],
  [/\/kvserver\//, "apply"],
];

/** Maps a function to a layer by its file. Returns null for built-ins, which are attributed to their callers. */
export function findLayer(functionName: string, url: string): Layer | null {
  if (functionName === "(garbage collector)") return "collector";
  const found = layerPatterns.find(([pattern]) => pattern.test(url));
  return found?.[1] ?? null;
}
