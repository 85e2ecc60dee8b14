import { open } from "node:fs/promises";
import { platform } from "../platform.js";

const maxSharedSecretFileBytes = 4096;

/** Returns the text of `--secret-file`, or else of `KV_SECRET`, for `checkSecret`. Returns undefined if neither is set. */
export async function loadSharedSecret(
  file: string | undefined,
  env: Readonly<Record<string, string | undefined>>,
): Promise<string | undefined> {
  const path = checkCredential("--secret-file", file);
  if (path === undefined) return getCredentialVariable(env, "KV_SECRET");
  return checkCredential(path, await readSecretFile(path, maxSharedSecretFileBytes));
}

/** @throws Error if the variable is set but empty. */
export function getCredentialVariable(
  env: Readonly<Record<string, string | undefined>>,
  name: string,
): string | undefined {
  return checkCredential(name, env[name]);
}

/** An empty credential usually comes from a failed substitution, so it must not mean "no security". @throws Error */
export function checkCredential(name: string, value: string | undefined): string | undefined {
  if (value === "") throw new Error(`${name} is empty: give it a value, or leave it out`);
  return value;
}

/**
 * Reads a key or password file.
 * @throws Error if the file is unreadable, too large, or accessible to other users. The message names the file but
 *   never includes its contents.
 */
export async function readSecretFile(path: string, maxBytes: number): Promise<string> {
  const handle = await open(path, "r");
  try {
    const { mode, size } = await handle.stat();
    if (platform.isOpenToOthers(mode)) {
      const shown = (mode & 0o777).toString(8);
      throw new Error(
        `secret file is accessible by other users (mode ${shown}); mount a Kubernetes Secret with defaultMode 0440 and an fsGroup, or run: chmod 600 ${path}`,
      );
    }
    if (size > maxBytes) throw new Error(`${path} is larger than ${maxBytes} bytes`);
    return new TextDecoder().decode(await handle.readFile());
  } finally {
    await handle.close();
  }
}
