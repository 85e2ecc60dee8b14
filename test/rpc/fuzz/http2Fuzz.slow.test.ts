import { expect, test } from "vitest";
import { fuzzHttp2 } from "./http2Fuzz.js";

test("mutated HTTP/2 has the same effect whether or not it is chunked", async () => {
  await expect(fuzzHttp2(1, 500)).resolves.toBeUndefined();
});
