import { toPromise } from "../../../cluster/requestError.js";
import { UserPrincipal } from "../../../kvserver/state/users/clients.js";
import { type ResultOptions, type Store, type StoreReply } from "../../../kvserver/store.js";
import { toLatin1 } from "../../../lib/bytes.js";
import type { RangeRead, ReadRequest, WriteRequest } from "../../../proto/keyValue.js";
import { writeResultEntry, type Init } from "../../../proto/keyValueCodecs.js";
import { createRead } from "../../../proto/keyValueParts.js";
import { MprpcController, type CallOrigin } from "../../../rpc/mprpcController.js";
import { bytes } from "../../support/bytes.js";
import { decodedResults } from "../commands.js";

/** Calls a node's `Store` as a front end does. All calls share one controller. */
export class StoreClient {
  readonly controller = new MprpcController();
  readonly #store: Store;

  /** @param user empty for an anonymous client. */
  constructor(store: Store, user = "", origin: Partial<CallOrigin> = {}) {
    const principal = user === "" ? undefined : new UserPrincipal(user);
    this.controller.origin = { protocolVersion: 2, peer: "client", principal, ...origin };
    this.#store = store;
  }

  async txn(request: Init<WriteRequest>, options: Partial<ResultOptions> = {}) {
    const all = { format: writeResultEntry, ...options };
    return decode(await toPromise((done) => this.#store.txn(request, this.controller, all, done)));
  }

  async range(read: Partial<RangeRead>, fields: Partial<ReadRequest> = {}) {
    const defaults = { revision: 0, stale: false, anyNode: false, maxAgeMs: 0 };
    const request = { ...defaults, reads: [{ ...createRead(), ...read }], ...fields };
    const options = { format: writeResultEntry };
    return decode(
      await toPromise((done) => this.#store.range(request, this.controller, options, done)),
    );
  }

  async get(key: string, fields: Partial<ReadRequest> = {}): Promise<string | undefined> {
    const { results } = await this.range({ key: bytes(key) }, fields);
    const [entry] = results![0]!.entries;
    return entry && toLatin1(entry.value);
  }
}

function decode({ outcome, revision, results }: StoreReply) {
  return { outcome, revision, results: results && decodedResults(results) };
}
