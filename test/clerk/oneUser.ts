import { Access, type mprpc } from "../../proto/index.js";
import type { MprpcController } from "../../rpc/mprpcController.js";
import { RpcError, RpcStatus } from "../../rpc/status.js";

/** An `Access` service with one user, alice, whose password is "secret". */
export class OneUser extends Access {
  readonly authenticates = true;
  /** User names of successful logins. */
  readonly logins: string[] = [];

  override Login(
    { user, password }: mprpc.access.v1.LoginRequest,
    { origin }: MprpcController,
  ): object {
    if (user !== "alice" || password !== "secret")
      throw new RpcError(RpcStatus.UNAUTHENTICATED, "wrong user or password");
    this.logins.push(user);
    origin.authenticate!({ privileged: false });
    return {};
  }

  override Change(): never {
    throw new Error("not implemented");
  }

  override List(): never {
    throw new Error("not implemented");
  }
}
