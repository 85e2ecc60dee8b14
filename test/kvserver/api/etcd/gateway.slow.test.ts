/** Sends the same JSON to etcd's gateway and to a node, and compares the responses. */

import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { eventually } from "../../../support/eventually.js";
import { openHttp, requestHttp } from "../../../support/httpClient.js";
import { hasTool } from "../../../support/tools.js";
import { shareEtcdPorts } from "./etcdPorts.js";
import { RealEtcd } from "./realEtcd.js";

const ownFields = new Set(["cluster_id", "member_id", "raft_term"]);
const parse = (text: string): Record<string, unknown> =>
  JSON.parse(text, (name, value: unknown) => (ownFields.has(name) ? typeof value : value));

/** Above 2^53, as the IDs that etcd generates. */
const lease = "7587890123456789013";

describe.runIf(hasTool("etcd"))("the JSON gateway", () => {
  const shared = shareEtcdPorts(1);
  let etcd: RealEtcd;
  /** Until 3.5, etcd had other HTTP statuses, and no `/livez` or `/readyz`. */
  let isOld: boolean;
  let urls: string[];

  beforeAll(async () => {
    etcd = await RealEtcd.start();
    urls = [etcd.address, shared.cluster.etcdAddresses[0]!].map((address) => `http://${address}`);
    for (const url of urls)
      await eventually(`${url} to be healthy`, () =>
        requestHttp(`${url}/health`).then(
          ({ status }) => status === 200,
          () => false,
        ),
      );
    isOld = /"3\.[45]\./.test((await requestHttp(`${urls[0]}/version`)).text);
  });
  afterAll(() => etcd.stop());

  async function expectSame(path: string, body: string, tokens: string[] = []): Promise<void> {
    const outcomes = urls.map(async (url, at) => {
      const headers = at in tokens ? { authorization: tokens[at]! } : {};
      const { status, text } = await requestHttp(`${url}${path}`, { body, headers });
      const { error: _, ...reply } = parse(text);
      return { status: status === 412 ? 400 : status, reply };
    });
    const [expected, actual] = await Promise.all(outcomes);
    expect(actual, `${path} ${body.slice(0, 200)}`).toEqual(expected);
  }

  test("keys and leases", async () => {
    const value = Buffer.alloc(50_000, "\xfb\xff", "latin1").toString("base64");
    for (const [path, body] of [
      ["lease/grant", `{"TTL":300,"ID":${lease}}`],
      ["lease/grant", `{"TTL":"300","ID":"${lease}"}`],
      ["lease/keepalive", `{"ID":${lease}}`],
      ["lease/keepalive", '{"ID":78}'],
      ["lease/timetolive", '{"ID":78}'],
      ["kv/lease/timetolive", '{"ID":78}'],
      ["lease/leases", ""],
      ["kv/lease/leases", "{}"],
      ["kv/put", `{"key":"YQ==","value":"Yg==","lease":${lease},"unknown":[{}]}`],
      ["kv/put", '{"key":"YQ==","lease":78}'],
      ["kv/put", `{"key":"Yg==","value":"${value}","prev_kv":true}`],
      ["kv/put", '{"key":"Yw=="}'],
      ["kv/put", ""],
      ["kv/range", '{"key":"AA==","range_end":"AA=="}'],
      ["kv/range", '{"key":"AA==","rangeEnd":"AA==","sort_order":"DESCEND","sortTarget":3}'],
      ["kv/range", '{"key":"Yg==","range_end":"AA==","limit":1,"keys_only":true,"revision":null}'],
      ["kv/range", '{"key":"YQ==","revision":99}'],
      [
        "kv/txn",
        '{"compare":[{"key":"ZA==","target":"CREATE","create_revision":0}],"success":[{"request_put":{"key":"ZA=="}},{"request_range":{"key":"Yg=="}}]}',
      ],
      [
        "kv/txn",
        '{"compare":[{"key":"ZA==","result":"LESS","target":"MOD","mod_revision":"1"}],"failure":[{"requestDeleteRange":{"key":"ZA==","prev_kv":true}}]}',
      ],
      ["lock/lock", `{"name":"bA==","lease":${lease}}`],
      ["election/campaign", `{"name":"ZQ==","lease":${lease},"value":"dg=="}`],
      ["election/leader", '{"name":"ZQ=="}'],
      ["election/leader", '{"name":"Zg=="}'],
      ["kv/deleterange", '{"key":"Yw=="}'],
    ] as const)
      await expectSame(`/v3/${path}`, body);
    await expectSame("/v3beta/kv/range", '{"key":"YQ=="}');
  });

  test.each([
    ["watch", '{"create_request":{"key":"AA==","range_end":"AA==","start_revision":1}}', 2],
    ["watch", '{"create_request":{"key":"YQ=="}}\n{"create_request":{"key":"Yg=="}}', 2],
    ["watch", '{"create_request":{"key":"Yw==","start_revision":1,"filters":["NOPUT"]}}', 2],
    ["lease/keepalive", `{"ID":${lease}}{"ID":1}`, 2],
    ["election/observe", '{"name":"ZQ=="}', 1],
  ])("the stream of %s %s", async (path, body, count) => {
    const streams = urls.map(async (url) => {
      const exchange = openHttp(`${url}/v3/${path}`, { body });
      const lines = [];
      while (lines.length < count) lines.push(parse((await exchange.readLine())!));
      exchange.abort();
      return lines;
    });
    const [expected, actual] = await Promise.all(streams);
    expect(actual).toEqual(expected);
  });

  test("the health checks", async ({ skip }) => {
    skip(isOld);
    for (const path of [
      "/health",
      "/health?serializable=true&exclude=NOSPACE",
      "/livez",
      "/livez?verbose",
      "/livez/serializable_read",
      "/readyz?exclude=unknown",
      "/readyz?verbose&exclude=data_corruption&exclude=serializable_read&exclude=non_learner",
      "/readyz/data_corruption?verbose",
      "/readyz/non_learner?verbose",
    ]) {
      const [expected, actual] = await Promise.all(urls.map((url) => requestHttp(url + path)));
      expect([path, actual!.status, actual!.text]).toEqual([
        path,
        expected!.status,
        expected!.text,
      ]);
    }
  });

  test("users and tokens", async () => {
    const root = '{"name":"root","password":"secret of root"}';
    for (const [path, body] of [
      ["authenticate", root],
      ["user/add", root],
      ["role/add", '{"name":"root"}'],
      ["user/grant", '{"user":"root","role":"root"}'],
      ["role/add", '{"name":"r"}'],
      ["role/grant", '{"name":"r","perm":{"permType":"READWRITE","key":"YQ=="}}'],
      ["role/get", '{"role":"r"}'],
      ["user/get", '{"name":"root"}'],
      ["user/list", ""],
      ["role/list", ""],
      ["enable", ""],
      ["authenticate", '{"name":"root","password":"wrong"}'],
    ] as const)
      await expectSame(`/v3/auth/${path}`, body);
    const logins = urls.map((url) => requestHttp(`${url}/v3/auth/authenticate`, { body: root }));
    const tokens = (await Promise.all(logins)).map(({ text }) => parse(text)["token"] as string);
    await expectSame("/v3/kv/range", '{"key":"YQ=="}');
    await expectSame("/v3/kv/range", '{"key":"YQ=="}', ["forged", "forged"]);
    await expectSame("/v3/kv/range", '{"key":"YQ=="}', tokens);
    await expectSame("/v3/kv/lease/revoke", `{"ID":${lease}}`, [tokens[0]!, `Bearer ${tokens[1]}`]);
  });
});
