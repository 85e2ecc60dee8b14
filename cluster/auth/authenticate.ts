import { NodeIdentity } from "../../raft/transport/nodeHandshake.js";
import type { Authenticator } from "../../rpc/server/admission.js";
import type { AccessControl } from "../../kvserver/requests/accessControl.js";

/** Classifies the callers on the RPC port, whose credentials belong to the connection. */
export function createAuthenticator(
  access: Pick<AccessControl, "getUserForOrigin">,
): Authenticator {
  return ({ origin }) => {
    const { principal } = origin;
    // This node may not know yet that the peer is a member.
    if (principal instanceof NodeIdentity && principal.isAdmitted) return null;
    const { name, rejection } = access.getUserForOrigin(origin);
    return rejection ?? name;
  };
}
