import {
  createPrivateKey,
  createPublicKey,
  generateKeyPairSync,
  sign,
  verify,
  type KeyObject,
} from "node:crypto";

/** The Ed25519 key pair that identifies a member. It is generated with the data directory and never leaves it. */
export class MemberKey {
  /** In base64url, as recorded in the member list. */
  readonly publicKey: string;
  readonly #privateKey: KeyObject;

  private constructor(privateKey: KeyObject) {
    this.#privateKey = privateKey;
    this.publicKey = createPublicKey(privateKey).export({ format: "jwk" }).x!;
  }

  static generate(): MemberKey {
    return new MemberKey(generateKeyPairSync("ed25519").privateKey);
  }

  /** @param text the result of `export`. */
  static import(text: string): MemberKey {
    const key = Buffer.from(text, "base64");
    return new MemberKey(createPrivateKey({ key, format: "der", type: "pkcs8" }));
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
