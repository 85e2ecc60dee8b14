import { toLeaseId } from "../../../kvserver/api/etcd/convert.js";
import type { etcdserverpb as pb, mvccpb } from "../../../kvserver/api/etcd/gen/messages.js";
import { KVMethods } from "../../../kvserver/api/etcd/gen/services.js";
import { toRead, toTxn } from "../../../kvserver/api/etcd/requests.js";
import { UserPrincipal } from "../../../kvserver/state/users/clients.js";
import { noBytes } from "../../../lib/bytes.js";
import { Outcome, type KvEntry, type Result } from "../../../proto/keyValue.js";
import { MprpcController } from "../../../rpc/mprpcController.js";
import type { MethodDescriptor } from "../../../rpc/service.js";
import { RpcError, RpcStatus } from "../../../rpc/status.js";
import { roundTrip } from "../../support/encoding.js";
import type { HistoryRecorder } from "../../support/linearizability/index.js";
import type { StoreResponse } from "../../support/linearizability/revisions/storeCall.js";
import type { Prng } from "../../support/prng.js";
import type { ServerContext } from "./simServer.js";
import { SimStream } from "./simStream.js";

export type EtcdOperation = pb.RequestOp.$Properties;
export type EtcdTxn = pb.TxnRequest.$Properties;

const requireLeader = { hasleader: "true" };

/** Clients conclude from any other error that nothing was written. */
function mayHaveHappened({ status, message }: RpcError): boolean {
  if (status === RpcStatus.UNAVAILABLE) return message !== "etcdserver: no leader";
  return status === RpcStatus.CANCELLED || status === RpcStatus.UNKNOWN;
}

/**
 * Calls the etcd services of a random member each time, and records the history for the checkers. It never retries. All
 * methods reject with an RpcError.
 */
export class EtcdClient {
  readonly name: string;
  /** Number of successful calls. */
  completed = 0;
  readonly #endpoint: number;
  readonly #context: ServerContext;
  readonly #recorder: HistoryRecorder;
  readonly #prng: Prng;
  readonly #principal: UserPrincipal;

  constructor(
    endpoint: number,
    context: ServerContext,
    recorder: HistoryRecorder,
    prng: Prng,
    user: string,
  ) {
    this.name = `etcd${endpoint}`;
    this.#endpoint = endpoint;
    this.#context = context;
    this.#recorder = recorder;
    this.#prng = prng;
    this.#principal = new UserPrincipal(user);
  }

  /** Sends one request, and passes each response to `receive` until the call ends or `receive` returns true. */
  stream<Req, Res>(
    method: MethodDescriptor<Req, Res>,
    request: Req,
    receive: (response: Res) => boolean,
    timeoutMs = Infinity,
  ): Promise<void> {
    const { clock, network, trace, members, failed } = this.#context;
    const server = this.#prng.pick(members());
    const controller = new MprpcController(
      this.#prng.chance(0.5) ? { metadata: requireLeader } : {},
    );
    trace.add(clock.now, this.name, method.name, server.id);
    return new Promise((resolve, reject) => {
      const cancel = (): void => controller.startCancel();
      const cancelTimeout = timeoutMs < Infinity ? clock.after(timeoutMs, cancel) : null;
      const onMessage = (response: Res, cost: number): void => {
        if (!receive(response)) return stream.grant(cost);
        resolve();
        cancel();
      };
      const onEnd = (): void => {
        cancelTimeout?.();
        trace.add(clock.now, this.name, method.name, controller.errorText() || "ok");
        if (controller.status === RpcStatus.INTERNAL) failed(controller.error());
        if (controller.failed()) reject(controller.error());
        else resolve();
      };
      const stream = new SimStream(
        {
          clock,
          network,
          from: this.#endpoint,
          to: server.id,
          principal: this.#principal,
          inClient: (task) => task(),
          open: (opened) => server.serveStream(opened),
        },
        { method, controller, request, sink: { onMessage, onEnd } },
      );
    });
  }

  /** Returns the first response. The call is not recorded. */
  async call<Req, Res>(method: MethodDescriptor<Req, Res>, request: Req): Promise<Res> {
    const responses: Res[] = [];
    const timeoutMs = this.#prng.pick([300, this.#context.tuning.client.timeoutMs, 10_000]);
    await this.stream(method, request, (response) => responses.push(response) < 0, timeoutMs);
    this.completed++;
    return responses[0]!;
  }

  /** Also records the call for the single-key linearizability check. */
  async put(key: string, value: string): Promise<void> {
    const put = { key: Buffer.from(key), value: Buffer.from(value) };
    const handle = this.#recorder.begin({ client: this.name, kind: "put", ...put });
    try {
      await this.write({ request_put: put });
      handle.ok();
    } catch (error) {
      if (error instanceof RpcError && !mayHaveHappened(error)) handle.failed();
      throw error;
    }
  }

  /** Also records the call for the single-key linearizability check. */
  async get(key: string): Promise<string | undefined> {
    const handle = this.#recorder.begin({ client: this.name, kind: "get", key: Buffer.from(key) });
    const value = (await this.range({ key: Buffer.from(key) })).kvs[0]?.value ?? undefined;
    handle.ok(value);
    return value && Buffer.from(value).toString();
  }

  async range(request: pb.RangeRequest.$Properties): Promise<pb.RangeResponse> {
    const sent = roundTrip(KVMethods.Range.request, request) as pb.RangeRequest;
    const stale = sent.serializable;
    const read = { reads: [toRead(sent)], revision: 0, stale, anyNode: true, maxAgeMs: 0 };
    const end = this.#context.calls.beginRead(this.name, read);
    const response = await this.call(KVMethods.Range, request);
    end(toResponse(response, true, [{ response_range: response }]));
    return response;
  }

  /** Calls Put or DeleteRange. */
  async write(operation: EtcdOperation): Promise<void> {
    await this.#record({ success: [operation] }, async () => {
      if (operation.request_put) {
        const response = await this.call(KVMethods.Put, operation.request_put);
        return {
          header: response.header!,
          succeeded: true,
          responses: [{ response_put: response }],
        };
      }
      const response = await this.call(KVMethods.DeleteRange, operation.request_delete_range!);
      return {
        header: response.header!,
        succeeded: true,
        responses: [{ response_delete_range: response }],
      };
    });
  }

  txn(request: EtcdTxn): Promise<pb.TxnResponse.$Properties> {
    return this.#record(request, () => this.call(KVMethods.Txn, request));
  }

  /** Records a write that a service makes on this client's behalf, at most once. */
  expectWrite(request: EtcdTxn): (response: StoreResponse | null) => void {
    const { txn } = toTxn(roundTrip(KVMethods.Txn.request, request) as pb.TxnRequest);
    return this.#context.calls.beginWrite(this.name, txn);
  }

  async #record(request: EtcdTxn, send: () => Promise<pb.TxnResponse.$Properties>) {
    const end = this.expectWrite(request);
    try {
      const response = await send();
      // The model has no results for a transaction that consists of plain puts.
      const hasResults = [...(request.success ?? []), ...(request.failure ?? [])].some(
        ({ request_put }) => !request_put || request_put.prev_kv,
      );
      end(toResponse(response, response.succeeded!, hasResults ? response.responses! : []));
      return response;
    } catch (error) {
      if (error instanceof RpcError && !mayHaveHappened(error)) end(null);
      throw error;
    }
  }
}

function toResponse(
  { header }: { readonly header?: pb.ResponseHeader.$Properties | null | undefined },
  succeeded: boolean,
  responses: readonly pb.ResponseOp.$Properties[],
): StoreResponse {
  const outcome = succeeded ? Outcome.ok : Outcome.comparedFalse;
  return { outcome, revision: Number(header!.revision), results: responses.map(toResult) };
}

function toResult(response: pb.ResponseOp.$Properties): Result {
  const { response_range: range, response_delete_range: deletion, response_txn: txn } = response;
  const previous = response.response_put?.prev_kv;
  return {
    entries: (range?.kvs ?? deletion?.prev_kvs ?? (previous ? [previous] : [])).map(toEntry),
    count: Number(range?.count ?? deletion?.deleted ?? 0),
    more: range?.more ?? false,
    succeeded: txn?.succeeded ?? false,
    results: txn?.responses?.map(toResult) ?? [],
  };
}

export function toEntry(kv: mvccpb.KeyValue.$Properties): KvEntry {
  return {
    key: kv.key!,
    value: kv.value ?? noBytes,
    createRevision: Number(kv.create_revision),
    modRevision: Number(kv.mod_revision),
    version: Number(kv.version),
    lease: toLeaseId(kv.lease!),
    ttlMs: 0,
  };
}
