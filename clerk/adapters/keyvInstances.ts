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
  /** The namespaces that earlier instances had when the next one arrived. */
  readonly #earlierNamespaces = new Set<string>();
  /** Set by a subscription, until a read of `opts` shows that it came from Keyv 5. */
  #namespaceAtSubscription: string | undefined;

  /** The major version of the latest instance, if there is one. */
  get version(): 5 | 6 | undefined {
    return this.#version;
  }

  onSubscribe(namespace = ""): void {
    this.#namespaceAtSubscription = namespace;
  }

  onReadOpts(): void {
    if (this.#namespaceAtSubscription !== undefined) this.#add(5, this.#namespaceAtSubscription);
    this.#namespaceAtSubscription = undefined;
  }

  onReadCapabilities(namespace = ""): void {
    this.#add(6, namespace);
  }

  /** Returns a namespace of an earlier instance that `current` has overwritten. */
  findOtherNamespace(current = ""): string | undefined {
    return [...this.#earlierNamespaces].find((it) => it !== current);
  }

  #add(version: 5 | 6, previousNamespace: string): void {
    if (this.#version !== undefined) this.#earlierNamespaces.add(previousNamespace);
    this.#version = version;
  }
}
