import { expect, test } from "vitest";
import { Audit } from "../../cluster/audit.js";
import { silentLogger } from "../../lib/logger.js";
import { VirtualEnvironment } from "../support/virtualClock.js";

test("suppressed events are reported even if no further event follows", async () => {
  const lines: object[] = [];
  const environment = new VirtualEnvironment();
  const audit = new Audit({ ...silentLogger, warn: (line) => void lines.push(line) }, environment);
  const fields = { user: "ada", peer: "host:1", method: "Login" };
  for (let i = 0; i < 100; i++) audit.denied("login", fields, "wrong");
  const first = { audit: "login", ...fields };
  expect(lines).toEqual([first]);
  await environment.advance(60_000);
  expect(lines).toEqual([first, { ...first, count: 99 }]);
});
