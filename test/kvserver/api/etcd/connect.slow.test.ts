import { expect, test } from "vitest";
import { requestHttp } from "../../../support/httpClient.js";
import { shareEtcdPorts } from "./etcdPorts.js";

const origin = "https://app.example";
const ports = shareEtcdPorts(3, { etcdCors: `http://localhost:5173,${origin}` });
const kv = "/mprpc.kv.v1.KeyValue";

async function findFollower(): Promise<string> {
  const { cluster } = ports;
  return cluster.etcdAddresses[((await cluster.leader()) + 1) % 3]!;
}

async function post(path: string, body: object, others = {}): Promise<string> {
  const headers = { "content-type": "application/json", ...others };
  const url = `http://${await findFollower()}${path}`;
  const { status, text } = await requestHttp(url, { body: JSON.stringify(body), headers });
  return `${status} ${text}`;
}

async function watch(headers: object): Promise<string> {
  const json = JSON.stringify({ ranges: [{ key: "YQ==" }] });
  const { text } = await requestHttp(`http://${await findFollower()}${kv}/Watch`, {
    body: `\0\0\0\0${String.fromCharCode(json.length)}${json}`,
    headers: { "content-type": "application/connect+json", ...headers },
  });
  return text;
}

test("a misspelled operation is rejected instead of becoming a put", async () => {
  const operations = [{ kind: "delete", key: "YQ==" }];
  expect(await post(`${kv}/Write`, { operations })).toMatch(/^400 .*unknown enum value/);
});

const put = { key: "YQ==" };
const inUnknownSession = { clientId: btoa("0123456789abcdef"), requestId: 1, firstUnfinished: 1 };

test.each([
  ["Write", { operations: [{ ...put, lease: "YQ==" }] }, 404, "LEASE_NOT_FOUND"],
  ["Write", { ...inUnknownSession, operations: [put] }, 400, "SESSION_EXPIRED"],
  ["Write", { operations: [{ ...put, mustExist: true }] }, 404, "KEY_NOT_FOUND"],
  ["Read", { reads: [put], revision: 1_000_000 }, 400, "FUTURE_REVISION"],
])("%s of %j fails with status %i and the reason %s", async (method, body, status, reason) => {
  const response = await post(`${kv}/${method}`, body);
  expect(response.slice(0, 3)).toBe(`${status}`);
  const { message, details } = JSON.parse(response.slice(4));
  expect(message).toContain(reason);
  expect(details[0].type).toBe("google.rpc.ErrorInfo");
  expect(atob(details[0].value)).toContain(reason);
});

test("a false comparison and a batch report their outcomes with status 200", async () => {
  const compares = [{ ...put, target: "VERSION", relation: "EQUAL", number: 99 }];
  expect(await post(`${kv}/Write`, { compares, operations: [put] })).toMatch(
    /^200 .*COMPARED_FALSE/,
  );
  const writes = [{ ...inUnknownSession, operations: [put] }];
  expect(await post(`${kv}/WriteBatch`, { writes })).toMatch(/^200 .*SESSION_EXPIRED/);
});

test("only the origins in etcdCors may call", async () => {
  expect(await post(`${kv}/Read`, {}, { origin })).toMatch(/^200/);
  expect(await post(`${kv}/Read`, {}, { origin: "https://evil.example" })).toMatch(/^403/);
});

test("the KeyValue service enforces the permissions of a token's user", async () => {
  const password = "a long password";
  for (const [path, body] of [
    ["user/add", { name: "root", password }],
    ["user/add", { name: "alice", password }],
    ["user/grant", { user: "root", role: "root" }],
    ["enable", {}],
  ] as const)
    expect(await post(`/v3/auth/${path}`, body)).toMatch(/^200/);
  const logIn = async (name: string) => {
    const response = await post("/v3/auth/authenticate", { name, password });
    return { authorization: `Bearer ${/"token":"(.*?)"/.exec(response)![1]}` };
  };
  const [root, alice] = [await logIn("root"), await logIn("alice")];
  for (const [method, body] of [
    ["Write", { operations: [{ key: "YQ==" }] }],
    ["Read", { reads: [{ key: "YQ==" }] }],
  ] as const) {
    const path = `${kv}/${method}`;
    expect(await post(path, body, root)).toMatch(/^200/);
    expect(await post(path, body, alice)).toMatch(/^403 {"code":"permission_denied"/);
    for (const headers of [{}, { authorization: "forged" }])
      expect(await post(path, body, headers)).toMatch(/^401 {"code":"unauthenticated"/);
  }
  expect(await watch(alice)).toContain("permission_denied");
  expect(await watch({})).toContain("unauthenticated");
});
