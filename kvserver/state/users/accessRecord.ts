import { noBytes } from "../../../lib/bytes.js";

/** The replicated users and roles. Immutable: every change replaces the whole record. */
export interface AccessRecord {
  /** Incremented on every change. 0 if users have never been configured. */
  readonly revision: number;
  /** An encoded `Document` (proto/access.proto), opaque to the state machine. */
  readonly document: Uint8Array;
}

export const noAccessRecord: AccessRecord = Object.freeze({ revision: 0, document: noBytes });
