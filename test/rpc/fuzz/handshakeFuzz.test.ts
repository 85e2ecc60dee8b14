import { afterEach, expect, test } from "vitest";
import { hasOpenssl } from "../../support/certificates.js";
import { closeAll } from "../support.js";
import { fuzzHandshakes } from "./handshakeFuzz.js";

afterEach(closeAll);

test.runIf(hasOpenssl)("a port with allowPlain survives mutated handshakes", async () => {
  await expect(fuzzHandshakes(1, 1_000)).resolves.toBeUndefined();
});
