import {
  createPrivateKey,
  createPublicKey,
  randomBytes,
  sign,
  verify,
  type KeyObject,
} from "node:crypto";

/** An Ed25519 private key is this many random bytes (RFC 8032, section 5.1.5). */
const privateKeyBytes = 32;
/** The fixed bytes that precede an Ed25519 private key in its PKCS #8 encoding (RFC 8410, section 7). */
const pkcs8Prefix = Buffer.from("302e020100300506032b657004220420", "hex");

/** The Ed25519 key pair that identifies a member. It is generated with the data directory and never leaves it. */
export class MemberKey {
  /** In base64url, as recorded in the member list. */
  readonly publicKey: string;
  readonly #privateKey: KeyObject;

  private constructor(pkcs8: Buffer) {
    this.#privateKey = createPrivateKey({ key: pkcs8, format: "der", type: "pkcs8" });
    this.publicKey = createPublicKey(this.#privateKey).export({ format: "jwk" }).x!;
  }

  static generate(): MemberKey {
    // A key from `generateKeyPairSync` can deadlock Node 20. Exporting it as a JWK holds the key's mutex. If a garbage
    // collection runs meanwhile, it frees the job that generated the key, and that waits for the same mutex.
    return new MemberKey(Buffer.concat([pkcs8Prefix, randomBytes(privateKeyBytes)]));
  }

  /** @param text the result of `export`. */
  static import(text: string): MemberKey {
    return new MemberKey(Buffer.from(text, "base64"));
  }

  /** Returns the private key as PKCS #8 in base64. */
  export(): string {
    return this.#privateKey.export({ format: "der", type: "pkcs8" }).toString("base64");
  }

  sign(message: Uint8Array): Uint8Array {
    return sign(null, message, this.#privateKey);
  }
}

/** Returns false if the signature is wrong or `publicKey` is malformed. */
export function verifySignature(
  publicKey: string,
  message: Uint8Array,
  signature: Uint8Array,
): boolean {
  if (!/^[\w-]{43}$/.test(publicKey)) return false;
  const key = { kty: "OKP", crv: "Ed25519", x: publicKey };
  return verify(null, message, { key, format: "jwk" }, signature);
}
