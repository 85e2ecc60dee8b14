import { readFileSync } from "node:fs";
import { expect, test } from "vitest";
import { Protos } from "./support.js";

const protos = new Protos("large");

test("generates a package whose declarations have more lines than a function may have arguments", async () => {
  const comment = "// Text.\n".repeat(400);
  const messages = Array.from(
    { length: 2_000 },
    (_, index) => `${comment}message M${index} { string name = 1; }\n`,
  );
  protos.write({ "large.proto": `syntax = "proto3";\npackage large.v1;\n${messages.join("")}` });
  const result = await protos.generate("out", protos.path("large.proto"));
  expect(result).toMatchObject({ code: 0, err: "" });
  const declarations = readFileSync(protos.path("out/messages.d.ts"), "utf8");
  // The limit depends on the stack size, which is larger in a worker thread.
  expect(() => Array.of(...declarations.split("\n"))).toThrow(RangeError);
  expect(declarations).toContain("M1999");
});
