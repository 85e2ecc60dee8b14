import crypto from "node:crypto";
import { syncBuiltinESMExports } from "node:module";
import type { Prng } from "../../support/prng.js";

/** The PKCS #8 encoding of an Ed25519 key, up to its 32 random bytes. */
const keyPrefix = Buffer.from("302e020100300506032b657004220420", "hex");

/** Derives member keys, cluster IDs, secrets and nonces from `prng`, until the returned function is called. */
export function seedCrypto(prng: Prng): () => void {
  const { randomBytes, generateKeyPairSync } = crypto;
  const draw = (length: number): Buffer =>
    Buffer.from(Array.from({ length }, () => prng.int(0, 255)));
  install({
    randomBytes: draw,
    generateKeyPairSync: () => {
      const key = Buffer.concat([keyPrefix, draw(32)]);
      return { privateKey: crypto.createPrivateKey({ key, format: "der", type: "pkcs8" }) };
    },
  });
  return () => install({ randomBytes, generateKeyPairSync });
}

function install(functions: object): void {
  Object.assign(crypto, functions);
  syncBuiltinESMExports();
}
