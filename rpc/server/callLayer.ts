import { asError } from "../../lib/errors.js";
import type { MprpcController } from "../mprpcController.js";
import type { RpcError } from "../status.js";

const layerKey = Symbol("layer");

/** Returns the layer that was given `controller`, or undefined for a call's own controller. */
export function getLayer(controller: MprpcController): CallLayer | undefined {
  return Reflect.get(controller, layerKey) as CallLayer | undefined;
}

/**
 * One invocation of a server interceptor or of the handler behind it. A retry may clear the failure of an inner layer,
 * but never that of an outer one. Layers can run concurrently, so only the object on which `setFailed` was called tells
 * whose failure it is. Each layer therefore gets its own proxy of the call's controller.
 */
export class CallLayer implements ProxyHandler<MprpcController> {
  /** The proxy that the layer's code receives. */
  readonly controller: MprpcController;
  readonly outer: CallLayer | undefined;
  /** The call's own controller, which holds the state. */
  readonly shared: MprpcController;
  #failure: unknown;

  /** @param controller is that of the next outer layer, or the call's own for the outermost. */
  constructor(controller: MprpcController) {
    this.outer = getLayer(controller);
    this.shared = this.outer?.shared ?? controller;
    this.controller = new Proxy(this.shared, this);
  }

  /** The failure of the outermost layer that has one, up to this layer. */
  get failure(): unknown {
    return this.outer?.failure ?? this.#failure;
  }

  /** The failure of a call that has been canceled, such as an expired deadline. */
  get cancellation(): RpcError | undefined {
    return this.shared.isCanceled() && this.shared.failed() ? this.shared.error() : undefined;
  }

  /** Records an exception, so that an inner layer that is still running cannot clear it. Returns `failure`. */
  fail(thrown: unknown): unknown {
    this.#failure ??= thrown ?? asError(thrown);
    return this.failure;
  }

  throwIfFailed(): void {
    if (this.failure !== undefined) throw this.failure;
  }

  /** Clears the failure of an inner layer or of an earlier attempt. Throws any other. */
  recover(): void {
    this.throwIfFailed();
    if (this.cancellation !== undefined) throw this.cancellation;
    this.shared.clearFailure();
  }

  /** Proxy trap. Methods and accessors must run on `shared`, because a proxy has no private fields. */
  get(shared: MprpcController, key: PropertyKey): unknown {
    if (key === layerKey) return this;
    const value: unknown = Reflect.get(shared, key);
    if (typeof value !== "function" || Object.hasOwn(shared, key)) return value;
    if (key !== "setFailed" && key !== "setThrown") return value.bind(shared);
    return (...args: unknown[]): void => {
      value.apply(shared, args);
      this.#failure = shared.error();
    };
  }

  /** Proxy trap. */
  set(shared: MprpcController, key: PropertyKey, value: unknown): boolean {
    return Reflect.set(shared, key, value);
  }
}
