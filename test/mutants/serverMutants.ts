import type { Mutant } from "./mutant.js";

const layer = "server";

/** The parts around the core: driver, log on disk, state machine. */
export const serverMutants: readonly Mutant[] = [
  {
    name: "duplicate detection off",
    breaks: "a request that is in the log twice is applied twice",
    layer,
    edits: [
      {
        file: "kvserver/state/stateMachine.ts",
        from: "if (known !== null) return known;",
        to: "if (known === undefined) return known;",
      },
    ],
  },
  {
    name: "snapshot without the sessions",
    breaks: "a node that started from a snapshot no longer knows what it has applied",
    layer,
    edits: [
      {
        file: "kvserver/state/sessions.ts",
        from: "if (outcome !== 0) this.record(outcome);",
        to: "if (outcome === 0) this.record(outcome);",
      },
    ],
  },
  {
    name: "plain local read",
    breaks: "a node answers a Get if it believes that it leads, without asking the others",
    layer,
    edits: [
      {
        file: "kvserver/service/linearizableReads.ts",
        from: "const lease = this.#raft.leaseRead();",
        to: "if (this.#raft.getState().isLeader) return serve(true);\n    const lease = this.#raft.leaseRead();",
      },
    ],
  },
  {
    name: "read before it is applied",
    breaks: "a confirmed read does not wait for the state machine",
    layer,
    edits: [
      {
        file: "kvserver/service/appliedState.ts",
        from: "if (index <= this.#lastApplied) serve();",
        to: "if (index >= 0) serve();",
      },
    ],
  },
  {
    name: "waiter takes any entry for its own",
    breaks: "a write is acknowledged when another leader's entry is applied at its index",
    layer,
    edits: [
      {
        file: "kvserver/service/waitApplyCh.ts",
        from: "if (waiter?.term === term) waiter.applied(result);",
        to: "if (waiter !== undefined) waiter.applied(result);",
      },
    ],
  },
  {
    name: "replies before the disk, in the driver",
    breaks: "replies that must wait for a save are sent at once",
    layer,
    edits: [
      {
        file: "raft/raft.ts",
        from: "this.#held.holdForNewSave(messages);",
        to: "this.#held.holdForNewSave({ requests: messages.requests, replies: [] });\n      for (const reply of messages.replies) this.#answer(reply);",
      },
    ],
  },
  {
    name: "log never synced",
    breaks: "written data counts as durable without a sync",
    layer: "storage",
    edits: [
      { file: "raft/persister/log/groupCommit.ts", from: "file.dataSyncSync();", to: "" },
      {
        file: "raft/persister/log/groupCommit.ts",
        from: "await dataSync(file);",
        to: "await null;",
      },
    ],
  },
  {
    name: "torn tail left in place",
    breaks: "a record that a crash cut off stays in the log and may be read later",
    layer: "storage",
    edits: [
      {
        file: "raft/persister/log/logRecovery.ts",
        from: "if (torn !== null) await this.#cut(torn, names);",
        to: "",
      },
    ],
  },
  {
    name: "snapshot chunk in the wrong place",
    breaks: "a chunk that comes twice is written twice",
    layer,
    edits: [
      {
        file: "raft/driver/snapshotReceiver.ts",
        from: "if (chunk.offset !== writer.size || writer.size + chunk.data.length > transfer.totalSize)",
        to: "if (writer.size + chunk.data.length > transfer.totalSize)",
      },
    ],
  },
  {
    name: "snapshot without what was applied out of order",
    breaks: "after a restore, a write that overtook another one is applied a second time",
    layer,
    edits: [
      {
        file: "kvserver/state/sessions.ts",
        from: "this.#admittedId = record.floor + i;",
        to: "this.#admittedId = record.floor;",
      },
    ],
  },
  {
    name: "session changes under its snapshot",
    breaks: "a snapshot that is being written shows outcomes of requests that came after it",
    layer,
    edits: [
      {
        file: "kvserver/state/sessions.ts",
        from: "if (window?.epoch === this.#epoch) return window;",
        to: "if (window !== null) return window;",
      },
    ],
  },
  {
    name: "end of the log taken for torn though it was synced",
    breaks: "a log whose synced end the disk has lost is accepted, without acknowledged entries",
    layer: "storage",
    edits: [
      {
        file: "raft/persister/log/logReader.ts",
        from: "} else if (marked > end) {",
        to: "} else if (marked === Infinity) {",
      },
    ],
  },
  {
    name: "damaged snapshot replaced by any log",
    breaks: "an older snapshot and a log of another history stand in for a damaged snapshot",
    layer: "storage",
    edits: [
      {
        file: "raft/persister/reconcile.ts",
        from: "at !== undefined && at.term === lost.term;",
        to: "at !== undefined;",
      },
    ],
  },
  {
    name: "unsynced end of the log trusted",
    breaks:
      "entries that a killed process wrote but didn't sync count as durable after its restart",
    layer: "storage",
    edits: [
      {
        file: "raft/persister/log/logRecovery.ts",
        from: "await this.#makeDurable(readings.findLast(hasRecords)!);",
        to: "",
      },
    ],
  },
  {
    name: "any term is believed",
    breaks: "one message with the highest possible term makes further elections impossible",
    layer,
    edits: [
      {
        file: "raft/transport/checkRequests.ts",
        from: "if (term <= ownTerm + maxTermJump) return null;",
        to: "if (ownTerm + maxTermJump > 0) return null;",
      },
    ],
  },
];
