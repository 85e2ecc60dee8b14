import { expect, test } from "vitest";
import { hasOpenssl } from "../../support/certificates.js";
import { fuzzHandshakes } from "./handshakeFuzz.js";

test.runIf(hasOpenssl)("a port with allowPlain survives mutated handshakes", async () => {
  await expect(fuzzHandshakes(1, 1_000)).resolves.toBeUndefined();
});
