import { expect, test } from "vitest";
import { AuthService } from "../../../../kvserver/api/etcd/authService.js";
import type { Tokens } from "../../../../kvserver/api/etcd/authTokens.js";
import type { Backend } from "../../../../kvserver/api/etcd/backend.js";
import type { etcdserverpb } from "../../../../kvserver/api/etcd/gen/messages.js";
import {
  applyAccessChange,
  type ChangeRequest,
} from "../../../../kvserver/api/native/accessChange.js";
import { decodeDocument } from "../../../../kvserver/state/users/accessDocument.js";
import { noBytes } from "../../../../lib/bytes.js";
import { MprpcController } from "../../../../rpc/mprpcController.js";
import type { MethodDescriptor } from "../../../../rpc/service.js";
import { encode } from "../../../support/encoding.js";

/** Simulates leaders that fail right after applying a change, so that it is retried on the next leader. */
class FailingLeaders {
  #access = { revision: 1, document: noBytes };

  header(): object {
    return {};
  }

  async catchUp(): Promise<void> {}

  async callLeader({ name, request: codec }: MethodDescriptor, sent: unknown): Promise<object> {
    const { revision, document } = this.#access;
    if (name === "List") return { ...decodeDocument(document), revision };
    const request = codec.decode(encode(codec, sent)) as ChangeRequest;
    if (request.if_revision !== revision) throw new Error("unexpected stale change");
    const { add_secret: added } = request;
    const secret = added && { id: added.id, salt: noBytes, hash: noBytes, cost: 1 };
    const changed = applyAccessChange(decodeDocument(document), request, secret);
    this.#access = { revision: revision + 1, document: changed };
    return { is_outdated: true };
  }
}

test("a user change succeeds although the leader fails before responding", async () => {
  const store = new FailingLeaders();
  const service = new AuthService(store as unknown as Backend, {} as Tokens);
  const controller = new MprpcController();
  const name = "ada";
  const request = { name, password: "secret" } as etcdserverpb.AuthUserAddRequest;
  const done = { header: {} };
  expect(await service.UserAdd(request, controller)).toEqual(done);
  expect(await service.RoleAdd({ name: "reader" }, controller)).toEqual(done);
  expect(await service.UserGrantRole({ user: name, role: "reader" }, controller)).toEqual(done);
  expect(await service.UserRevokeRole({ name, role: "reader" }, controller)).toEqual(done);
  expect(await service.UserDelete({ name }, controller)).toEqual(done);
});
