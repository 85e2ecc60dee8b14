import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, it } from "vitest";
import { Clerk, type ClerkSettings } from "../../../clerk/index.js";
import { CertificateAuthority } from "../../../cli/cert/certificateAuthority.js";
import { writeIdentity } from "../../../cli/cert/identityDirectory.js";
import { tlsDirectory } from "../../../rpc/tls/tlsDirectory.js";
import { closeAfterTest } from "../../support/fixtures.js";
import { serveModel, type ModelServer } from "../../support/kvServices.js";
import { StoreModel } from "../../support/storeModel.js";
import { shareTempDir } from "../../support/tempDir.js";
import { getFailure } from "../harness.js";
import { OneUser } from "../oneUser.js";

describe("a Clerk with TLS and access control", () => {
  const directory = shareTempDir();
  const access = new OneUser();
  let server: ModelServer;

  beforeAll(async () => {
    const testCa = await CertificateAuthority.create();
    const node = await testCa.issueNode("a".repeat(32));
    await writeIdentity(join(directory, "node"), testCa.ca, node);
    await writeIdentity(join(directory, "alice"), testCa.ca, await testCa.issueClient("alice"));
    const strange = await CertificateAuthority.create();
    await writeIdentity(join(directory, "strange"), strange.ca, await strange.issueClient("alice"));
    const tls = { credentials: tlsDirectory(join(directory, "node")) };
    server = await serveModel(new StoreModel(), { tls, services: [access] });
  });
  afterAll(() => server.close());

  const connect = (settings: ClerkSettings): Clerk =>
    closeAfterTest(new Clerk([server.address], { timeoutMs: 2_000, ...settings }));
  const alice = { user: "alice", password: "secret" };

  it("logs in once per connection", async () => {
    const tls = join(directory, "alice");
    access.logins.length = 0;
    const clerk = connect({ tls, login: alice });
    await clerk.put("x", "1");
    expect(await clerk.get("x")).toBe("1");
    expect(access.logins).toEqual(["alice"]);
  });

  it("fails immediately on a wrong password", async () => {
    const settings = { tls: join(directory, "alice"), login: { ...alice, password: "guess" } };
    const failure = await getFailure(connect(settings).put("x", "1"));
    expect(failure).toMatchObject({ code: "UNAUTHENTICATED", mayHaveHappened: false });
    expect(failure.message).toContain("wrong user or password");
    expect(failure.message).not.toContain("guess");
  });

  it("sends no password to a node whose certificate is from another CA", async () => {
    access.logins.length = 0;
    const settings = { tls: join(directory, "strange"), login: alice };
    const failure = await getFailure(connect(settings).put("x", "1"));
    expect(failure).toMatchObject({ code: "UNREACHABLE" });
    expect(access.logins).toEqual([]);
  });

  it("fails immediately if the certificates are missing", () => {
    expect(() => new Clerk([server.address], { tls: join(directory, "bob") })).toThrow(/ca\.crt/);
  });
});

it("a Clerk sends no password over a network without TLS", () => {
  const login = { user: "alice", password: "secret" };
  const remote = [{ host: "192.0.2.1", port: 1 }];
  expect(() => new Clerk(remote, { login })).toThrow(/192\.0\.2\.1 without encryption: use TLS/);
  expect(() => new Clerk([{ host: "localhost", port: 1 }], { login })).not.toThrow();
});
