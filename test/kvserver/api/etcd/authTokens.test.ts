import { expect, test } from "vitest";
import { Tokens } from "../../../../kvserver/api/etcd/authTokens.js";
import { UserPrincipal } from "../../../../kvserver/state/users/clients.js";

test("a cached token becomes invalid when the membership secret changes", () => {
  let secret = "old";
  const tokens = new Tokens(() => secret);
  const token = tokens.issue(new UserPrincipal("ada", Uint8Array.of(1)));
  expect(tokens.verify(token)).toMatchObject({ name: "ada" });
  secret = "new";
  expect(tokens.verify(token)).toBeNull();
});
