import { describe, expect, test } from "vitest";
import { HttpBody, HttpError } from "../../../rpc/grpc/index.js";
import { RpcError, RpcStatus, type Interceptor } from "../../../rpc/index.js";
import { requestHttp } from "../../support/httpClient.js";
import { start } from "./support.js";

const deny: Interceptor = () => () =>
  Promise.reject(new RpcError(RpcStatus.UNAUTHENTICATED, "no token"));

describe("beside interceptors", () => {
  const options = { interceptors: [deny] };
  const pages = { "/version": () => "1.0", "/orders": () => "secret" };

  test("a page that is not declared public is rejected", async () => {
    await expect(start(options, { pages })).rejects.toThrow('["/version","/orders"]');
    await expect(start(options, { pages, publicPages: ["/version"] })).rejects.toThrow(
      /pages \["\/orders"\].*http\.publicPages/,
    );
    await expect(start(options, { pages, publicPages: true as never })).rejects.toThrow("array");
  });

  test("public pages are served, and calls are still intercepted", async () => {
    const { url } = await start(options, { pages, publicPages: Object.keys(pages) });
    expect(await requestHttp(`${url}/version`)).toMatchObject({ status: 200, text: "1.0" });
    expect(await requestHttp(`${url}/range`, { body: "{}" })).toMatchObject({ status: 401 });
  });
});

const failWith =
  (status: number, ...headers: string[]) =>
  () =>
    Promise.reject(new HttpError(status, "moved", headers));

describe.each([1, 2] as const)("HTTP/%i", (version) => {
  test.each(
    Object.entries({
      "a line break in a header": failWith(302, "location", "/a\r\nset-cookie: a=1"),
      "a header beyond Latin-1": failWith(302, "location", "/東京"),
      "an invalid header name": failWith(302, "a b", "1"),
      "a header without a value": failWith(302, "location"),
      "a framing header": failWith(302, "trailer", "a"),
      "an invalid status": failWith(NaN),
      "a line break in its content type": () => new HttpBody("text/plain\r\na: 1", ""),
    }),
  )("a page with %s gets status 500, and is reported", async (_, page) => {
    const { url, errors } = await start({}, { pages: { "/bad": page, "/good": () => "ok" } });
    const response = await requestHttp(`${url}/bad`, { version });
    expect(response).toMatchObject({ status: 500, text: "internal error\n" });
    expect(errors).toHaveLength(1);
    expect(await requestHttp(`${url}/good`, { version })).toMatchObject({ status: 200 });
  });

  test("valid headers are sent, whatever the case of their names", async () => {
    const disposition = 'attachment; filename="é"';
    const page = failWith(302, "Location", "/a", "content-disposition", disposition);
    const { url } = await start({}, { pages: { "/page": page } });
    expect(await requestHttp(`${url}/page`, { version })).toMatchObject({
      status: 302,
      headers: { location: "/a", "content-disposition": disposition },
    });
  });
});
