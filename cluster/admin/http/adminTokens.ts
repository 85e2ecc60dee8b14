/** Bearer tokens for the admin port, for browsers and Prometheus, which can't use the shared secret itself. */

import { toHex } from "../../../lib/bytes.js";
import { computeMac, isSameMac } from "../../../lib/secrets.js";
import { dateNow } from "../../../lib/timers.js";
import { checkSecret, type SharedSecret } from "../../../rpc/tls/sharedSecret.js";

/**
 * A token with the scope "metrics" grants access only to `/metrics`, until the secret is replaced. A numeric scope is
 * an expiry time in Unix milliseconds, and grants access to all pages until then.
 */
export type TokenScope = "metrics" | number;

export function createAdminToken(secret: SharedSecret, scope: TokenScope): string {
  return `${scope}.${toHex(computeMac(checkSecret(secret)[0]!, "admin port", String(scope)))}`;
}

export function isValidAdminToken(token: string, secret: SharedSecret, path: string): boolean {
  const [, scope = "", mac = ""] = /^(metrics|\d+)\.([0-9a-f]{64})$/.exec(token) ?? [];
  const isInScope = scope === "metrics" ? path === "/metrics" : dateNow() < Number(scope);
  return (
    isInScope &&
    checkSecret(secret).some((it) =>
      isSameMac(computeMac(it, "admin port", scope), Buffer.from(mac, "hex")),
    )
  );
}
