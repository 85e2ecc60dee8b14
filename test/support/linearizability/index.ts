/**
 * Linearizability of key-value histories.
 *
 *     const recorder = new HistoryRecorder();
 *     const handle = recorder.begin({ client: "1", kind: "get", key });
 *     handle.ok(await clerk.get(key));            // or failed(), or unknown()
 *     assertLinearizable(recorder.operations(), { drawTo: "history.html" });
 *
 * `KeyValue` responses carry revisions, so its checkers are simpler and more precise:
 *
 *     const calls = new CallRecorder();
 *     const clerk = new Clerk(nodes, { connect: (node) => calls.record("client 1", connect(node)) });
 *     const log = new ChangeLog();
 *     log.follow(stateMachine);                   // after each entry that any replica applies
 *     checkTransactions(log, calls.calls);
 *     checkWatcher(log, { ranges, from, previous }, events);
 *     checkExclusion(spans);                      // lock holders, derived from fenced writes
 */
export { assertLinearizable, checkHistory } from "./checker.js";
export type { AssertOptions, CheckOptions } from "./checker.js";
export type { Illegal, Legal, Undecided, Verdict } from "./verdict.js";
export { drawHtml, drawVerdict } from "./drawing.js";
export { explain } from "./explain.js";
export { checkDefaults } from "./limits.js";
export type { CheckLimits } from "./limits.js";
export { HistoryError } from "./operation.js";
export type {
  GetOperation,
  HistoryErrorCode,
  Operation,
  OperationOutcome,
  WriteOperation,
} from "./operation.js";
export { HistoryRecorder } from "./recorder.js";
export type { OperationCall, OperationHandle, RecorderOptions } from "./recorder.js";
export { CallRecorder } from "./revisions/callRecorder.js";
export { ChangeLog, type Replica } from "./revisions/changeLog.js";
export { checkExclusion, fencedSpans, type Span } from "./revisions/exclusion.js";
export type { StoreResponse, ReadCall, StoreCall, WriteCall } from "./revisions/storeCall.js";
export { checkTransactions } from "./revisions/transactions.js";
export {
  checkWatcher,
  checkWatchReplies,
  type WatchProgress,
  type SeenEvent,
  type Watched,
} from "./revisions/watchers.js";
