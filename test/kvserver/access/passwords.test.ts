import { expect, it } from "vitest";
import { Passwords } from "../../../kvserver/access/passwords.js";
import { realEnvironment } from "../../../lib/environment.js";

it("a host that brute-forces passwords does not lock out other hosts", async () => {
  const passwords = new Passwords(realEnvironment);
  const guess = (host: string, password: string): Promise<string> =>
    passwords.find("ada", password, [], `${host}:1234`).then(
      () => "checked",
      (error: Error) => error.message,
    );
  const guesses = Array.from({ length: 20 }, (_, i) => guess("10.0.0.1", `${i}`));
  expect(await guess("10.0.0.2", "other")).toBe("checked");
  const responses = await Promise.all(guesses);
  expect(responses.filter((response) => response === "checked")).toHaveLength(8);
  expect(responses.at(-1)).toBe("too many pending logins: retry later");
  expect(await guess("10.0.0.1", "again")).toBe("checked");
});
