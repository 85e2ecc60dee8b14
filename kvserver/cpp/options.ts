import { MiB } from "../../lib/bytes.js";
import { choice, integer, text } from "../../lib/options.js";

/** The options of `KvServer` that concern C++ nodes and clerks. */
export const cppTable = {
  commandCodec: choice(
    ["compact", "boost"],
    "Encoding of log entries. Use boost if the cluster includes C++ nodes.",
  ),
  /**
   * A protocol v1 call that takes longer fails with ErrWrongLeader. Doubled for a retry on the same connection.
   * Does not apply to the writes of stock clerks.
   */
  consensusTimeoutMs: 500,
  maxV1ReplyBytes: integer(
    1024,
    64,
    64 * MiB,
    "Maximum size of a reply to a protocol v1 client. The C++ client reads at most 1024 bytes.",
  ),
  v1User: text(
    "",
    "a name of 1 to 256 characters",
    (name) => name.length <= 256,
    "User whose permissions apply to unencrypted protocol v1 (C++) clients, which cannot log in. If users exist and this is unset, such clients are denied access.",
  ),
};
