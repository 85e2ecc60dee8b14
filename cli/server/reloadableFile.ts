import { stat } from "node:fs/promises";

/** The parsed content of a file, reloadable when the file is modified or replaced. */
export class ReloadableFile<T> {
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

  /** @throws any error thrown by `load`. */
  static async open<T>(
    path: string,
    load: (path: string) => T | Promise<T>,
  ): Promise<ReloadableFile<T>> {
    // Stat before reading, so that a concurrent modification is detected by the first `refresh`.
    const version = await getFingerprint(path);
    return new ReloadableFile(path, load, version, await load(path));
  }

  get content(): T {
    return this.#content;
  }

  /**
   * Reloads the file if it has changed, and returns whether it did.
   * @throws any error thrown by `load`, once per change. The previous content is kept.
   */
  async refresh(): Promise<boolean> {
    const version = await getFingerprint(this.path);
    if (version === this.#version) return false;
    this.#version = version;
    this.#content = await this.#load(this.path);
    return true;
  }
}

/** Returns a fingerprint that changes whenever the file is modified or replaced, or a symlink is retargeted. */
async function getFingerprint(path: string): Promise<string> {
  const found = await stat(path, { bigint: true }).catch(() => null);
  if (found === null) return "missing";
  const { ino, size, mtimeNs, ctimeNs } = found;
  return `${ino}:${size}:${mtimeNs}:${ctimeNs}`;
}
