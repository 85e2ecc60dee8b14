import { stat } from "node:fs/promises";

/** What a file says, also after it was replaced or written to. */
export class FollowedFile<T> {
  readonly path: string;
  readonly #load: (path: string) => T | Promise<T>;
  #version: string;
  #content: T;

  private constructor(
    path: string,
    load: (path: string) => T | Promise<T>,
    version: string,
    content: T,
  ) {
    this.path = path;
    this.#load = load;
    this.#version = version;
    this.#content = content;
  }

  /** @throws what `load` throws. */
  static async open<T>(
    path: string,
    load: (path: string) => T | Promise<T>,
  ): Promise<FollowedFile<T>> {
    // Before the content: a change in between is then found by the first `refresh`.
    const version = await versionOf(path);
    return new FollowedFile(path, load, version, await load(path));
  }

  get content(): T {
    return this.#content;
  }

  /**
   * Loads the file again if it has changed, and tells whether it has.
   * @throws what `load` throws, once for each change. The old content then stays.
   */
  async refresh(): Promise<boolean> {
    const version = await versionOf(this.path);
    if (version === this.#version) return false;
    this.#version = version;
    this.#content = await this.#load(this.path);
    return true;
  }
}

/** Differs after each change, also when a symbolic link points to another file now. */
async function versionOf(path: string): Promise<string> {
  const found = await stat(path, { bigint: true }).catch(() => null);
  if (found === null) return "missing";
  const { ino, size, mtimeNs, ctimeNs } = found;
  return `${ino}:${size}:${mtimeNs}:${ctimeNs}`;
}
