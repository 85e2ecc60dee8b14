/** The one place where an etcd client's token becomes the principal of its call. */
import { toLatin1 } from "../../lib/bytes.js";
import type { Principal } from "../../rpc/api/peerIdentity.js";
import type { Authenticator } from "../../rpc/server/admission.js";
import type { AccessControl } from "../access/accessControl.js";
import { toEtcdError } from "./errors.js";
import type { Tokens } from "./tokens.js";

/** The principal of a call whose token is malformed, forged or expired. It maps to no user. */
const invalidToken: Principal = { privileged: false };

/**
 * Classifies the callers on the etcd port, and sets `controller.origin.principal` from the call's token. A valid token
 * counts even while access control is disabled on this node, which may be lagging.
 */
export function createEtcdAuthenticator(
  access: Pick<AccessControl, "users" | "getUserForOrigin">,
  tokens: Tokens,
): Authenticator {
  return (controller) => {
    const { origin, metadata } = controller;
    const token = metadata.find(({ key }) => key === "token" || key === "authorization");
    if (token !== undefined) {
      const principal = tokens.principalOf(toLatin1(token.value));
      if (principal !== null) controller.origin = { ...origin, principal };
      // As in etcd, an invalid token does not fall back to the client's certificate.
      else if (access.users.isAuthEnabled)
        controller.origin = { ...origin, principal: invalidToken, identity: undefined };
    }
    const { rejection } = access.getUserForOrigin(controller.origin);
    return rejection && toEtcdError(rejection, controller);
  };
}
