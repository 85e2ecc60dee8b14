import { Outcome, type WriteRequest } from "../../proto/keyValue.js";
import { applyWrite, type Write } from "../../proto/operations.js";
import { firstVersion, nativeVersion } from "../../raft/core/clusterVersions.js";
import type { ClusterVersion } from "../../raft/core/index.js";
import { CppLeaderOps, isFromCppLeader } from "../cpp/cppLeaderOps.js";
import { toSessionRequestId } from "../cpp/incarnations.js";
import {
  accessKind,
  accessOf,
  checkKind,
  expiredLeases,
  expireKind,
  logTimeOf,
  requestOf,
  UnknownCommandError,
  writeKind,
} from "../op/entries.js";
import { OpCodecError, type Op } from "../op/op.js";
import { beginsAsOp, decodeOp } from "../op/opCodec.js";
import { plainPutIn, type PlainPut } from "../op/plainPut.js";
import { SkipList } from "../skipList.js";
import { copyBytes } from "../store/freshBytes.js";
import { noAccessRecord, type AccessRecord } from "./accessRecord.js";
import { Leases } from "./leases.js";
import { packOutcome, type PackedOutcome } from "./packedOutcome.js";
import { Sessions } from "./sessions.js";
import { Transactions } from "./transaction.js";

/** Memory that a key or a shared lease takes beside its bytes. */
const itemOverheadBytes = 128;

/**
 * The replicated state: the data, the leases, and the sessions that make each request count once.
 *
 * `apply` depends on the state and the command alone: it uses no clock, no random number and no setting
 * of one node. Replicas that applied the same log are equal (Raft §5.3, State Machine Safety).
 * Reads change nothing.
 */
export class KvStateMachine {
  readonly leases = new Leases();
  readonly data = new SkipList(this.leases);
  readonly sessions = new Sessions();
  readonly cppLeaderOps = new CppLeaderOps(this.sessions, (op) => this.#write("Put", op));
  /** Called for the first `Op` that can't be read. Every replica skips such a command. */
  onUndecodable: (index: number, error: OpCodecError) => void = () => {};
  readonly #transactions = new Transactions(this);
  #access = noAccessRecord;
  #clusterVersion = firstVersion;
  #hasSkipped = false;

  constructor() {
    this.data.countRevisions();
  }

  get keyCount(): number {
    return this.data.size;
  }

  get sessionCount(): number {
    return this.sessions.size;
  }

  /** What `maxDataBytes` limits: about the memory that the data takes, without the history. */
  get dataBytes(): number {
    return this.data.bytes + itemOverheadBytes * (this.data.size + this.leases.sharedCount);
  }

  /** Users and roles. Each change makes a new object. */
  get access(): AccessRecord {
    return this.#access;
  }

  restoreAccess({ revision, document }: AccessRecord): void {
    this.#access = { revision, document: copyBytes(document) };
  }

  /** The log's own clock: the latest time in any command, in ms. */
  get logTimeMs(): number {
    return this.sessions.logTimeMs;
  }

  /** The version that the log has reached. Its id tells this history of the data from others. */
  get clusterVersion(): ClusterVersion {
    return this.#clusterVersion;
  }

  /** False in C++-compatible mode, in which the history has no id. */
  get isNative(): boolean {
    return this.#clusterVersion.version >= nativeVersion;
  }

  /** Applies an entry that raises the version. */
  raiseVersion(clusterVersion: ClusterVersion): void {
    this.#clusterVersion = clusterVersion;
  }

  /**
   * Applies the committed command at `index`, and keeps no reference to its bytes. An empty command
   * does nothing: each new leader logs one when its term begins.
   * @throws UnknownCommandError when this program is too old for the log.
   */
  apply(command: Uint8Array, index: number): PackedOutcome {
    if (command.length === 0) return this.#done(Outcome.ok);
    if (command[0] === writeKind) return this.#applyWrite(command, index);
    if (command[0] === expireKind) return this.#expire(command);
    if (command[0] === accessKind) return this.#replaceAccess(command);
    if (command[0] === checkKind) return this.#check(command);
    if (!beginsAsOp(command)) throw new UnknownCommandError(index);
    const op = this.#decode(command, index);
    if (op === null) return this.#done(Outcome.ok);
    if (isFromCppLeader(command, op)) {
      this.cppLeaderOps.apply(op);
      return this.#done(Outcome.ok);
    }
    this.sessions.advanceClock(op.logTimeMs);
    return this.#execute(op);
  }

  /** A copy of the value, or undefined. */
  get(key: Uint8Array): Uint8Array | undefined {
    return this.data.get(key);
  }

  #applyWrite(command: Uint8Array, index: number): PackedOutcome {
    this.sessions.advanceClock(logTimeOf(command));
    const put = plainPutIn(command);
    if (put !== null) return this.#write("Put", put);
    const request = this.#request(command, index);
    const known = this.sessions.admit(request.clientId, request.requestId, request.firstUnfinished);
    return known ?? this.#carriedOut(this.#transactions.carryOut(request));
  }

  #expire(command: Uint8Array): PackedOutcome {
    this.sessions.advanceClock(logTimeOf(command));
    this.leases.expire(expiredLeases(command), this.logTimeMs, this.data);
    this.data.commit();
    return this.#done(Outcome.ok);
  }

  #replaceAccess(command: Uint8Array): PackedOutcome {
    this.sessions.advanceClock(logTimeOf(command));
    const { expected, document } = accessOf(command);
    if (expected !== this.#access.revision) return this.#done(Outcome.comparedFalse);
    this.#access = { revision: expected + 1, document: copyBytes(document) };
    return this.#done(Outcome.ok);
  }

  /** `StateChecks` does what the command asks for, because it changes no state but the clock. */
  #check(command: Uint8Array): PackedOutcome {
    this.sessions.advanceClock(logTimeOf(command));
    return this.#done(Outcome.ok);
  }

  #execute(op: Op): PackedOutcome {
    switch (op.operation) {
      case "OpenSession":
        return this.#done(this.sessions.open(op.clientId));
      case "CloseSession":
        return this.#done(this.sessions.close(op.clientId));
      case "Get":
      case "Unknown":
        return this.#done(Outcome.ok);
      default:
        return this.#write(op.operation, { ...op, requestId: toSessionRequestId(op) });
    }
  }

  #write(write: Write, operation: PlainPut): PackedOutcome {
    const { key, value, clientId, requestId, firstUnfinished } = operation;
    const known = this.sessions.admit(clientId, requestId, firstUnfinished);
    if (known !== null) return known;
    const fits = applyWrite(this.data, write, key, value);
    return this.#carriedOut(fits ? Outcome.ok : Outcome.valueTooLarge);
  }

  /** Ends a write whose session has admitted it. */
  #carriedOut(outcome: Outcome): PackedOutcome {
    const before = this.data.revision;
    const revision = this.data.commit();
    const packed = packOutcome(outcome, revision, revision > before);
    this.sessions.record(packed);
    this.sessions.dropExcess();
    return packed;
  }

  #done(outcome: Outcome): PackedOutcome {
    return packOutcome(outcome, this.data.revision);
  }

  #request(command: Uint8Array, index: number): WriteRequest {
    try {
      return requestOf(command);
    } catch (error) {
      throw new UnknownCommandError(index, error);
    }
  }

  #decode(command: Uint8Array, index: number): Op | null {
    try {
      return decodeOp(command);
    } catch (error) {
      if (!(error instanceof OpCodecError)) throw error;
      if (!this.#hasSkipped) this.onUndecodable(index, error);
      this.#hasSkipped = true;
      return null;
    }
  }
}
