import type { ByteWriter } from "../../../rpc/byteWriter.js";
import type { MprpcController } from "../../../rpc/mprpcController.js";
import type {
  MethodDescriptor,
  RpcService,
  StreamOutput,
  StreamSource,
} from "../../../rpc/service.js";
import type { RpcError } from "../../../rpc/status.js";
import { CallbackOutput, toStreamSource } from "../../../rpc/streamSource.js";
import { maxRequestBytesInFlight } from "../../requests/serviceParts.js";
import type { Store } from "../../store.js";
import { toEtcdError } from "./etcdErrors.js";
import type { LeaderMonitor } from "./leaderMonitor.js";
import { getMethodRule } from "./methodRules.js";

/** A response that encodes itself. Every method may return one instead of a message. */
export type Response = (writer: ByteWriter) => void;

/** These methods block on other clients. */
const waitingMethods = new Set(["Lock", "Campaign"]);

/**
 * Returns true if the call should fail on a node without a leader, so that the client can fail over. Go clients request
 * this with `clientv3.WithRequireLeader`.
 */
function requiresLeader({ metadata }: MprpcController): boolean {
  return metadata.get("hasleader")?.startsWith("true") === true;
}

interface Gate {
  readonly store: Pick<Store, "authorize">;
  readonly leaderMonitor: LeaderMonitor;
}

/** Adds what all etcd services share: a handler runs only after `admit`. */
export function wrapService(service: RpcService, gate: Gate): RpcService {
  return {
    descriptor: { ...service.descriptor, methods: service.descriptor.methods.map(wrapMethod) },
    maxRequestBytesInFlight,
    callMethod(method, controller, request, done) {
      if (isUnconditional(method, controller))
        return service.callMethod(method, controller, request, done);
      const call = (): void => service.callMethod(method, controller, request, done);
      admit(gate, method, controller, request, call, (thrown) => {
        controller.setThrown(thrown);
        done(null);
      });
    },
    callStream(method, controller, request) {
      if (isUnconditional(method, controller))
        return service.callStream!(method, controller, request);
      let source: StreamSource | undefined;
      let output: StreamOutput;
      let isStopped = false;
      let unsubscribe: (() => void) | undefined;
      const end = (): void => {
        unsubscribe?.();
        output.end();
      };
      const onStopped = (): void => {
        if (isStopped) return;
        isStopped = true;
        unsubscribe?.();
        if (source === undefined) end();
        else source.onStopped();
      };
      const fail = (thrown: unknown): void => {
        controller.setThrown(thrown);
        onStopped();
        // A handler that awaits the next request would otherwise keep the stream open.
        end();
      };
      const open = (): void => {
        if (isStopped) return;
        source = toStreamSource(service.callStream!(method, controller, request), controller);
        if (requiresLeader(controller)) unsubscribe = gate.leaderMonitor.onLeaderLost(fail);
        source.start(
          new CallbackOutput(
            () => output.ready,
            (message) => output.send(message),
            end,
          ),
        );
      };
      return {
        start(started) {
          output = started;
          admit(gate, method, controller, request, open, fail);
        },
        onReady: () => source?.onReady(),
        onStopped,
      };
    },
  };
}

function isUnconditional(method: MethodDescriptor, controller: MprpcController): boolean {
  return getMethodRule(method) === null && !requiresLeader(controller);
}

/** Waits for a leader if the call requires one, enforces the method's rule, and runs the handler. */
function admit(
  { store, leaderMonitor }: Gate,
  method: MethodDescriptor,
  controller: MprpcController,
  request: unknown,
  handle: () => void,
  fail: (thrown: unknown) => void,
): void {
  const run = (error: RpcError | null): void => {
    if (error !== null) return fail(error);
    try {
      // A client that has given up does not expect its write to be proposed seconds later.
      if (controller.isCanceled()) controller.abortSignal.throwIfAborted();
      handle();
    } catch (thrown) {
      fail(thrown);
    }
  };
  const authorize = (error: RpcError | null): void => {
    const rule = getMethodRule(method);
    if (error !== null || rule === null) return run(error);
    store.authorize({ method: method.name, ...rule(request as never) }, controller, (rejection) =>
      run(rejection && toEtcdError(rejection, controller)),
    );
  };
  if (requiresLeader(controller)) leaderMonitor.whenLeaderKnown(authorize);
  else authorize(null);
}

export function wrapMethod(method: MethodDescriptor): MethodDescriptor {
  const encode = (response: unknown, writer: ByteWriter): void =>
    typeof response === "function"
      ? (response as Response)(writer)
      : method.response.encode(response, writer);
  const decode = (bytes: Uint8Array): unknown => method.response.decode(bytes);
  return { ...method, response: { encode, decode }, waits: waitingMethods.has(method.name) };
}
