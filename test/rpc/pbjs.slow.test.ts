import { readFileSync, writeFileSync } from "node:fs";
import { beforeAll, expect, test } from "vitest";
import { loadSchema } from "../../rpc/gen/schema.js";
import { execute } from "../support/subprocess.js";
import { Protos } from "./gen/support.js";

/** Runs the real pbjs, and compiles and runs programs against the built package, as an application would. */

const protos = new Protos("generators");
const guide = readFileSync("docs/guides/connections.md", "utf8").split("\n## Using pbjs\n")[1]!;
const getBlocks = (language: string): string =>
  [...guide.matchAll(new RegExp(`^\`\`\`${language}\n(.*?)^\`\`\`$`, "gms"))]
    .map(([, block]) => block)
    .join("");

const files = {
  "shop.proto": getBlocks("proto"),
  "common.proto": `syntax = "proto3";
    package demo;
    message Reply { message Text { string text = 1; bytes raw = 2; int64 big = 3; } }
    message Request { bool shadowed = 9; }`,
  // The type names are relative, partly qualified, absolute, nested, imported and shadowed.
  "echo.proto": `syntax = "proto3";
    package demo.v1;
    import "common.proto";
    message Request { string full_text = 1; bytes raw = 2; int64 big = 3; }
    service Echo {
      rpc Say(Request) returns (Reply.Text);
      rpc Spell(v1.Request) returns (stream demo.Reply.Text);
      rpc Join(stream .demo.v1.Request) returns (.demo.Reply.Text);
      rpc SayEach(stream Request) returns (stream Reply.Text);
      rpc Delete(Request) returns (Request);
    }`,
};

const program = `
import { readFileSync } from "node:fs";
import * as grpc from "@grpc/grpc-js";
import { GrpcServer } from "mprpc-raft/grpc";
import * as rpc from "mprpc-raft/rpc";
import Long from "long";
import * as root from "./pbjs/echo.js";

const descriptor = rpc.fromPbjs(root, root.demo.v1.Echo, { schema: readFileSync("echo.binpb") });
const big = Long.fromString("9007199254740993");

const provider = new rpc.RpcProvider();
provider.notifyService(rpc.createService(descriptor, {
  async say({ fullText, raw, big }, controller) {
    if (fullText === "" && !controller.isCanceled()) throw new rpc.RpcError(rpc.RpcStatus.NOT_FOUND, "no text");
    return { text: fullText + raw.length, big };
  },
  async *spell({ fullText }) { for (const text of fullText) yield { text }; },
  async join(requests) {
    let text = "";
    for await (const { fullText } of requests) text += fullText;
    return { text };
  },
  async *sayEach(requests) { for await (const { fullText } of requests) yield { text: fullText.toUpperCase() }; },
}));
const server = new GrpcServer(provider);
const host = "127.0.0.1";
const { port } = await server.listen(host, 0);
const getCode = (error: rpc.RpcError) => error.code;

const channel = new rpc.MprpcChannel(await provider.run(host, 0));
const stub = rpc.createStub(descriptor, channel);
const reply = await stub.say({ fullText: "a", big });
const seen: unknown[] = [reply.text, reply.raw.length, reply.big];
for await (const { text } of stub.spell({ fullText: "bc" })) seen.push(text);
seen.push((await stub.join([{ fullText: "d" }, { fullText: "e" }])).text);
for await (const { text } of stub.sayEach([{ fullText: "f" }, { fullText: "g" }])) seen.push(text);
seen.push(await stub.say({}).catch(getCode));
seen.push(await stub.delete({}).catch(getCode));
seen.push(await stub.say("text" as never).catch(getCode));
seen.push(await stub.say({}, { signal: AbortSignal.abort() }).catch(getCode));
console.log(seen.join(" "));
channel.close();

const client = new grpc.Client(host + ":" + port, grpc.credentials.createInsecure());
// On the wire, every kind of gRPC call is a bidirectional stream.
function callGrpc(method: string, ...requests: object[]) {
  const call = client.makeBidiStreamRequest(
    "/demo.v1.Echo/" + method,
    (request: object) => Buffer.from(root.demo.v1.Request.encode(request).finish()),
    (bytes) => root.demo.Reply.Text.decode(bytes),
  );
  for (const request of requests) call.write(request);
  return call.end().toArray();
}
const getTexts = (replies: { text: string }[]) => replies.map(({ text }) => text).join(" ");
const getStatus = (error: grpc.ServiceError) => grpc.status[error.code];
const [said] = await callGrpc("Say", { fullText: "a", big });
console.log([
  said.text, said.raw.length, said.big,
  getTexts(await callGrpc("Spell", { fullText: "bc" })),
  getTexts(await callGrpc("Join", { fullText: "d" }, { fullText: "e" })),
  getTexts(await callGrpc("SayEach", { fullText: "f" }, { fullText: "g" })),
  await callGrpc("Say", {}).catch(getStatus),
  await callGrpc("Delete", {}).catch(getStatus),
].join(" "));
client.close();

const post = { method: "POST", headers: { "content-type": "application/json" }, body: '{"fullText":"h","raw":"AAA="}' };
console.log(await (await fetch("http://127.0.0.1:" + port + "/demo.v1.Echo/Say", post)).text());
await server.close();
await provider.close();

export async function misuse(stub: rpc.Stub<typeof descriptor>) {
  // @ts-expect-error
  stub.say({ fullText: 1 });
  // @ts-expect-error
  stub.say({ shadowed: true });
  // @ts-expect-error
  (await stub.say({})).fullText;
  // @ts-expect-error
  stub.join({ fullText: "" });
  // @ts-expect-error
  stub.spell({}).then;
  // @ts-expect-error
  stub.sayEach([{ fullText: 1 }]);
  // @ts-expect-error
  stub.end;
  // @ts-expect-error
  rpc.createService(descriptor, { Say: () => ({}) });
  // @ts-expect-error
  rpc.createService(descriptor, { say: () => ({ text: 1 }) });
  // @ts-expect-error
  rpc.createService(descriptor, { say: ({ text }) => ({ text }) });
  // @ts-expect-error
  rpc.createService(descriptor, { spell: () => ({ text: "" }) });
  // @ts-expect-error
  rpc.createService(descriptor, { join: ({ fullText }) => ({ text: fullText }) });
}
`;

beforeAll(async () => {
  protos.write({ ...files, "program.ts": program, "guide.ts": getBlocks("ts") });
  const paths = [protos.path("shop.proto"), protos.path("echo.proto")];
  const schema = loadSchema(paths, [protos.directory]).descriptorSet;
  for (const name of ["shop", "echo"]) {
    writeFileSync(protos.path(`${name}.binpb`), schema);
    const command = /`([^`]*npx pbjs [^`]*)`/.exec(guide)![1]!.replaceAll("shop", name);
    await execute("sh", ["-c", command], { cwd: protos.directory });
  }
  const compilerOptions = { strict: true, module: "nodenext", target: "es2023", types: ["node"] };
  protos.write({ "tsconfig.json": JSON.stringify({ compilerOptions }) });
  diagnostics = await runNode("../../node_modules/typescript/bin/tsc").catch(
    (error: Error & { stdout: string }) => error.message + error.stdout,
  );
});

let diagnostics: string;

async function runNode(args: string): Promise<string> {
  return (await execute(process.execPath, args.split(" "), { cwd: protos.directory })).stdout;
}

test("strict tsc accepts the programs, and rejects each misuse", () => {
  expect(diagnostics).toBe("");
});

test("all kinds of call work over mprpc and gRPC, and JSON works", async () => {
  const calls = "a0 0 9007199254740993 b c de F G NOT_FOUND UNIMPLEMENTED";
  expect(await runNode("program.js")).toBe(
    `${calls} INVALID_ARGUMENT CANCELLED\n${calls}\n{"text":"h2"}\n`,
  );
});

test("the code in the guide prints the documented output", async () => {
  expect(await runNode("guide.js")).toBe(getBlocks("text"));
});
