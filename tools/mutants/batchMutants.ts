import type { Mutant } from "./mutant.js";

const layer = "batch";

/** The order of a Clerk's writes, and batches of writes and gets. */
export const batchMutants: readonly Mutant[] = [
  {
    name: "writes sent out of order",
    breaks: "the writes of a batch are numbered and applied in reverse",
    layer,
    file: "clerk/writeQueue.ts",
    from: "if (write.session === undefined) write.id = ++session.lastId; write.session = session; batch.push(link.item); }",
    to: "batch.unshift(link.item); }\nfor (const { write } of batch) { write.id ||= ++session.lastId; write.session = session; }",
  },
  {
    name: "skipped write applied late",
    breaks: "a delayed write takes effect after a later one of its session",
    layer,
    file: "kvserver/state/sessions.ts",
    from: "return outcomes[id - floor] || skipped;",
    to: "return outcomes[id - floor] || null;",
  },
  {
    name: "batch in flight means not executed",
    breaks: "a write that is canceled while its batch is in flight counts as not executed",
    layer,
    file: "clerk/call.ts",
    from: "batch.isAmbiguous || (batch.isInFlight && !hasReply)",
    to: "batch.isAmbiguous",
  },
  {
    name: "ambiguous write changes its session",
    breaks: "a write that an expired session may have applied is applied again",
    layer,
    file: "clerk/writeQueue.ts",
    from: "if (call.isAmbiguous) settle(",
    to: "if (false) settle(",
  },
  {
    name: "session replaced after a lost write",
    breaks: "a lost write can overtake those of the next session",
    layer,
    file: "clerk/writeQueue.ts",
    from: "session.hasLostWrite = true;",
    to: "session.hasLostWrite = false;",
  },
  {
    name: "replies of a batch misaligned",
    breaks: "after a retry has omitted a write, the later ones get their neighbors' replies",
    layer,
    file: "clerk/writeQueue.ts",
    from: "(it === sent[next] ? verdicts[next++] : undefined)",
    to: "verdicts[next++]",
  },
  {
    name: "merged gets share a result",
    breaks: "every get of a batch returns the value of the first key",
    layer,
    file: "clerk/getBatcher.ts",
    from: "results: [reply.results[at]]",
    to: "results: [reply.results[0]]",
  },
];
