import { formatValue } from "../../lib/errors.js";
import { invalidArgument } from "../clerkError.js";

/**
 * Tracks the Keyv instances that use a store. Keyv tells a store neither its version nor which instance is calling, so
 * this follows what an instance does when it is given the store:
 *
 * - Keyv 5 subscribes to `error`, assigns `namespace`, and reads `opts`.
 * - Keyv 6 reads `capabilities`, subscribes to `error`, and assigns `namespace` if it has one.
 *
 * A subscription or an assignment alone proves nothing: an application may listen too, and may change its namespace.
 */
export class KeyvInstances {
  #version: 5 | 6 | undefined;
  #count = 0;
  #hasVersion6 = false;
  /** The store's namespace before the first instance arrived. */
  #initialNamespace = "";
  /** The namespace that the latest instance would use if it had the store to itself. */
  #latestNamespace = "";
  /** The namespaces that earlier instances had when the next one arrived. */
  readonly #earlierNamespaces = new Set<string>();
  /** Set by a subscription, until a read of `opts` shows that it came from Keyv 5. */
  #namespaceAtSubscription: string | undefined;

  /** The major version of the latest instance, if there is one. */
  get version(): 5 | 6 | undefined {
    return this.#version;
  }

  /** How many instances have been given the store. */
  get count(): number {
    return this.#count;
  }

  onAssign(namespace = ""): void {
    this.#latestNamespace = namespace;
  }

  onSubscribe(): void {
    this.#namespaceAtSubscription = this.#latestNamespace;
  }

  onReadOpts(): void {
    if (this.#namespaceAtSubscription !== undefined) this.#add(5, this.#namespaceAtSubscription);
    this.#namespaceAtSubscription = undefined;
  }

  onReadCapabilities(): void {
    this.#add(6, this.#latestNamespace);
    this.#hasVersion6 = true;
    this.#latestNamespace = this.#initialNamespace;
  }

  /**
   * Throws if a call could reach the entries of another instance than its caller.
   * @param keys the keys of the call, or undefined if it covers a whole namespace.
   */
  checkIsolation(keys?: readonly string[]): void {
    if (!this.#isShared) return;
    const namespaces = [...new Set(this.#earlierNamespaces).add(this.#latestNamespace)];
    // By default, Keyv 5 starts each key with its namespace, if it has one. Keyv 6 never does.
    const hasPrefixes = !this.#hasVersion6 && !namespaces.includes("");
    const hasOneOwner = (key: string): boolean =>
      namespaces.filter((it) => key.startsWith(`${it}:`)).length === 1;
    if (hasPrefixes && keys?.every(hasOneOwner)) return;
    throw invalidArgument(
      `the call could reach the entries of another namespace, because the Keyv instances of ${formatValue(namespaces[0])} and ${formatValue(namespaces[1])} share a store: create one KeyvClerk for each instance`,
    );
  }

  /** @param key a key that has passed `checkIsolation`. */
  belongsToLatest(key: string): boolean {
    return !this.#isShared || key.startsWith(`${this.#latestNamespace}:`);
  }

  /** Whether the instances have different namespaces. */
  get #isShared(): boolean {
    return [...this.#earlierNamespaces].some((it) => it !== this.#latestNamespace);
  }

  #add(version: 5 | 6, previousNamespace: string): void {
    if (this.#version === undefined) this.#initialNamespace = previousNamespace;
    else this.#earlierNamespaces.add(previousNamespace);
    this.#version = version;
    this.#count++;
  }
}
