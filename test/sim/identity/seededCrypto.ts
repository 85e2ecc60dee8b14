import crypto from "node:crypto";
import { syncBuiltinESMExports } from "node:module";
import type { Prng } from "../../support/prng.js";

/** Derives member keys, cluster IDs, secrets and nonces from `prng`, until the returned function is called. */
export function seedCrypto(prng: Prng): () => void {
  const { randomBytes } = crypto;
  install((length) => Buffer.from(Array.from({ length }, () => prng.int(0, 255))));
  return () => install(randomBytes);
}

function install(randomBytes: (length: number) => Buffer): void {
  Object.assign(crypto, { randomBytes });
  syncBuiltinESMExports();
}
