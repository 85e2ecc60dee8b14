/** The functions in docs/guides/patterns.md, under concurrency and faults. The package tests check the page's own output. */

import { readFileSync } from "node:fs";
import { transformSync } from "esbuild";
import { expect, test } from "vitest";
import { runProgram } from "../embed/instances.js";
import { tempDir } from "../support/tempDir.js";

const blocks = readFileSync("docs/guides/patterns.md", "utf8").match(
  /(?<=^```ts\n).*?(?=^```$)/gms,
)!;

/** Runs `scenario` after the block that declares `name`, on a new node. `setup` runs before it. */
async function run(
  name: string,
  scenario: string,
  setup = "",
): Promise<{ code: number | null; err: string }> {
  const declarations = blocks.filter((block) => block.includes(`function ${name}(`));
  const { code: guide } = transformSync(declarations.join(""), {
    loader: "ts",
    tsconfigRaw: { compilerOptions: { verbatimModuleSyntax: true } },
  });
  const { code, err } = await runProgram(`import assert from "node:assert/strict";
    import { randomUUID } from "node:crypto";
    import { fromKey, toKey } from "mprpc-raft";
    const node = await startNode({ dataDir: ${JSON.stringify(tempDir())} });
    const { clerk } = node;
    const times = (length, make) => Array.from({ length }, (_, at) => make(at));
    async function until(isDone) {
      while (!(await isDone())) await new Promise((resolve) => setTimeout(resolve, 10));
    }
    ${setup}
    ${guide}
    ${scenario}
    await node.close();`).result();
  return { code, err };
}

const passed = { code: 0, err: "" };

test("keys from several parts sort part by part, and don't collide", async () => {
  const scenario = String.raw`
    const chars = ["", "\0", "\n", " ", "!", "#", "$", "%", "%23", "&", "-", "/", "9", "a", "\uffff", "😀"];
    const texts = [...new Set(chars.flatMap((a) => chars.map((b) => a + b)))];
    texts.sort((a, b) => Buffer.compare(Buffer.from(a), Buffer.from(b)));
    const rows = texts.flatMap((text) => [0, 9, 10, 2 ** 53 - 1].map((number) => [text, number]));
    const table = clerk.namespace("table/");
    await Promise.all(rows.map((row) => table.put(toKey(...row), "")));
    const listed = (await table.list().toArray()).map(({ key }) => fromKey(key));
    assert.deepEqual(listed.map(([text, number]) => [text, Number(number)]), rows);
    for (const text of chars) assert.equal(await table.count({ prefix: toKey(text) }), 4);
    for (const bad of [-1, 1.5, NaN, 2 ** 53, undefined]) assert.throws(() => toKey(bad), { code: "INVALID_ARGUMENT" });`;
  expect(await run("toKey", scenario)).toEqual(passed);
});

const binaryProducts = `
  const products = clerk.json("product/");
  const binaryKeys = times(100, (at) => Buffer.of(0x70 + at, 0xff));
  await Promise.all(binaryKeys.map((key, price) => products.put(key, { price })));`;

test("pagination finds each binary key once, with its cursor in a URL", async () => {
  const scenario = `
    const prices = [];
    let query = "";
    while (query !== undefined && prices.length <= 100) {
      const page = await getPage(10, new URLSearchParams(query).get("after"));
      const { entries, next } = JSON.parse(JSON.stringify(page));
      prices.push(...entries.map(({ value }) => value.price));
      query = next === undefined ? undefined : "after=" + next;
    }
    assert.deepEqual(prices, times(100, (at) => at));`;
  expect(await run("getPage", scenario, binaryProducts)).toEqual(passed);
});

test("the migration loop updates binary keys", async () => {
  const scenario = `
    assert.deepEqual(await products.getMany(binaryKeys), times(100, (price) => ({ price, currency: "EUR" })));
    assert.equal(await products.count(), 100);`;
  expect(await run("migratePage", scenario, binaryProducts)).toEqual(passed);
});

test("the non-unique index matches its records after concurrent changes", async () => {
  const scenario = `
    await clerk.deleteRange({ prefix: "" });
    const cities = ["a", "a#", "a/b", "", null];
    await Promise.all(times(200, async (at) => {
      const city = cities[(at >> 1) % 5];
      await saveShop("#" + (at % 7), city === null ? null : { city });
      for (const shop of await findShops("a")) assert.equal(shop.city, "a");
    }));
    for (const _ of [1, 2]) await saveShop("same", { city: "a" });
    const stored = (await shops.list().toArray()).map(({ key, value }) => ({ ...value, id: key }));
    assert.equal(await shopsByCity.count(), stored.length);
    for (const city of cities.slice(0, -1))
      assert.deepEqual(await findShops(city), stored.filter((shop) => shop.city === city));`;
  expect(await run("saveShop", scenario)).toEqual(passed);
});

test("the audit trail has every change in order, also of a record that is created again", async () => {
  const scenario = `
    await Promise.all(times(100, (at) => setPrice(at % 2 ? "9" : "99", at, "ada")));
    const last = await prices.get("9");
    await prices.delete("9");
    await setPrice("9", -1, "eve");
    const entries = (await getTrail("9").list().toArray()).map(({ value }) => value);
    assert.deepEqual(entries.pop(), { by: "eve", to: -1 });
    assert.equal(entries.length, 50);
    assert.deepEqual([...entries.map(({ from }) => from), last], [undefined, ...entries.map(({ to }) => to)]);`;
  expect(await run("setPrice", scenario)).toEqual(passed);
});

/** Serves `streamNews`, and reads its events as `EventSource` would. */
const eventClient = String.raw`
  import { createServer, get } from "node:http";
  import { createInterface } from "node:readline";
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  async function connect(lastEventId) {
    const headers = lastEventId ? { "last-event-id": lastEventId } : {};
    const client = get({ host: "127.0.0.1", port: server.address().port, agent: false, headers });
    const [request, response] = await once(server, "request");
    return { client: client.on("error", () => {}), request, response };
  }
  async function subscribe(lastEventId) {
    const { client, request, response } = await connect(lastEventId);
    const served = streamNews(request, response);
    const body = (await once(client, "response"))[0].on("error", () => {});
    return { body, response, served };
  }
  function read({ body }) {
    const events = [];
    let event = {};
    createInterface(body).on("error", () => {}).on("line", (line) => {
      const [, field, text] = /^(\w*):? ?(.*)$/.exec(line);
      if (field !== "") event[field] = text;
      if (line !== "") return;
      if ("data" in event) events.push(event);
      event = {};
    });
    return events;
  }
  const getIds = (events) => events.map(({ id }) => Number(id));`;

function runEvents(scenario: string): ReturnType<typeof run> {
  const shutdown = 'server.closeAllConnections(); await once(server.close(), "close");';
  const setup = 'import { Feed } from "mprpc-raft";';
  return run("streamNews", `${eventClient}${scenario}${shutdown}`, setup);
}

test("server-sent events resume after the last event, and end when their client leaves", async () => {
  const scenario = String.raw`
    const early = await connect();
    early.client.destroy();
    await once(early.response, "close");
    await streamNews(early.request, early.response);

    const values = ["a\n\nevent: x\r\ndata: y", ...times(199, (at) => ({ at, text: "緑茶" }))];
    const appending = (async () => {
      for (const value of values) await news.append(value);
    })();
    const received = [];
    while (received.length < values.length) {
      const stream = await subscribe(received.at(-1)?.id);
      const events = read(stream);
      await until(() => events.length > 0);
      stream.body.destroy();
      await stream.served;
      received.push(...events.slice(0, 20));
    }
    await appending;
    assert.deepEqual(getIds(received), times(200, (at) => at + 1));
    assert.deepEqual(received.map(({ data }) => JSON.parse(data)), values);
    // An open stream must not hold up the shutdown.
    await subscribe("200");`;
  expect(await runEvents(scenario)).toEqual(passed);
});

test("a slow client of server-sent events has a bounded backlog, delays no other, and misses nothing", async () => {
  const scenario = `
    const [slow, leaving, fast] = [await subscribe(), await subscribe(), read(await subscribe())];
    const count = 400;
    for (let at = 0; at < count; at++) await news.append("x".repeat(100_000));
    await until(() => fast.length === count);
    for (const { response } of [slow, leaving]) {
      await until(() => response.writableNeedDrain);
      assert.ok(response.writableLength < 300_000);
    }
    leaving.body.destroy();
    await leaving.served;
    const late = read(slow);
    await until(() => late.length === count);
    assert.deepEqual(getIds(late), times(count, (at) => at + 1));`;
  expect(await runEvents(scenario)).toEqual(passed);
});

test("server-sent events reset a cursor that is trimmed, beyond the end or malformed", async () => {
  const scenario = `
    await Promise.all(times(5, (at) => news.append(at)));
    await news.trim({ keep: 2 });
    for (const cursor of ["2", "6", "-1", "x"]) {
      const stream = await subscribe(cursor);
      const events = read(stream);
      await once(stream.body, "end");
      assert.deepEqual(events, [{ id: "", event: "reset", data: "" }]);
    }
    for (const cursor of ["", "3"]) {
      const events = read(await subscribe(cursor));
      await until(() => events.length === 2);
      assert.deepEqual(getIds(events), [4, 5]);
    }`;
  expect(await runEvents(scenario)).toEqual(passed);
});

test("deleting a tenant waits for its tasks, and leaves no key of it and all of the others", async () => {
  const scenario = `
    const listKeys = async () => {
      const lists = ["", ".mprpc/"].map((prefix) => clerk.list({ prefix }).toArray());
      return (await Promise.all(lists)).flat().map(({ key }) => key);
    };
    for (const id of ["99", "9#", "9/"]) {
      await getTenant(id).put("data", "");
      await new Queue(getTenant(id), "jobs").enqueue("");
    }
    const others = await listKeys();

    let [running, finish] = [0];
    const finished = new Promise((resolve) => (finish = resolve));
    const start = (tenant) => {
      const work = async () => {
        running++;
        await finished;
        await tenant.put(randomUUID(), "");
      };
      return [new Queue(tenant, "jobs").work(work), cron(tenant, "tick", "* * * * * *", work)];
    };
    await states.put("9", "active");
    for (const delayMs of [0, 0, 0, 60_000]) await new Queue(getTenant("9"), "jobs").enqueue("", { delayMs });
    const instances = times(2, () => serveTenant("9", start));
    await until(() => running === 3);
    // An earlier deletion was interrupted.
    await states.put("9", "deleting");
    const deletion = deleteTenant("9");
    assert.equal(await Promise.race([deletion, sleep(300, "waiting")]), "waiting");
    await serveTenant("9", assert.fail);
    finish();
    await Promise.all([deletion, ...instances]);
    await serveTenant("9", assert.fail);
    assert.deepEqual(await listKeys(), others);

    await states.put("99", "active");
    let isServing = false;
    const serving = serveTenant("99", () => ((isServing = true), []));
    await until(() => isServing);
    await Promise.all([node.close(), serving]);`;
  expect(await run("deleteTenant", scenario)).toEqual(passed);
});

test("each customer has its own limit and concurrency, and workers for as long as it exists", async () => {
  const scenario = `
    const countWorkers = async (customer) => (await hooksOf(customer).counts()).workers;
    const enqueue = (customer, count) =>
      Promise.all(times(count, () => hooksOf(customer).enqueue(customer)));
    const started = [];
    const countStarts = (customer) => started.filter((it) => it === customer).length;
    let release;
    const released = new Promise((resolve) => (release = resolve));
    await limits.put("slow", { max: 1, windowMs: 3_600_000 });
    await enqueue("slow", 20);
    const handle = (job) => {
      started.push(job.message);
      return released;
    };
    const stops = await Promise.all(times(2, () => serveCustomers(handle)));

    for (const customer of ["a/b", "c"]) {
      await limits.put(customer, { max: 100, windowMs: 1_000 });
      await enqueue(customer, 10);
    }
    await until(() => started.length === 9);
    assert.deepEqual(["slow", "a/b", "c"].map(countStarts), [1, 4, 4]);
    release();
    await Promise.all([hooksOf("a/b").idle(), hooksOf("c").idle()]);
    assert.deepEqual(["slow", "a/b", "c"].map(countStarts), [1, 10, 10]);

    await limits.delete("c");
    await until(async () => (await countWorkers("c")) === 0);
    await limits.put("slow", { max: 100, windowMs: 1_000 });
    await hooksOf("slow").idle();
    await Promise.all(stops.map((stop) => stop()));
    assert.deepEqual(await Promise.all(["slow", "a/b"].map(countWorkers)), [0, 0]);`;
  const setup = 'import { Queue } from "mprpc-raft"; import { z } from "zod";';
  expect(await run("serveCustomers", scenario, setup)).toEqual(passed);
});

test("an invalid limit is rejected, and one that is stored anyway is named and stops no other customer", async () => {
  const scenario = `
    const invalid = { max: 0, windowMs: 1_000 };
    await assert.rejects(limits.put("a", invalid), { code: "INVALID_ARGUMENT" });
    await clerk.json("limit/").put("a", invalid);
    await limits.put("b", { max: 1, windowMs: 1_000 });
    await hooksOf("b").enqueue("");
    const stop = await serveCustomers(() => {});
    await hooksOf("b").idle();
    await stop();`;
  const setup = 'import { Queue } from "mprpc-raft"; import { z } from "zod";';
  expect(await run("serveCustomers", scenario, setup)).toEqual({
    code: 0,
    err: expect.stringContaining("limit/a"),
  });
});
