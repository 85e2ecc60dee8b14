import { describe, expect, it } from "vitest";
import { command as backup } from "../../cli/backup.js";
import { command as bench } from "../../cli/bench.js";
import { command as call } from "../../cli/call.js";
import { command as cert } from "../../cli/cert.js";
import { command as data } from "../../cli/data.js";
import { command as docs } from "../../cli/docs.js";
import { command as doctor } from "../../cli/doctor.js";
import { command as gen } from "../../cli/gen.js";
import { command as importCommand } from "../../cli/import.js";
import { command as kv } from "../../cli/kv.js";
import { command as member } from "../../cli/member.js";
import { command as migrate } from "../../cli/migrate.js";
import { command as restore } from "../../cli/restore.js";
import { command as role } from "../../cli/role.js";
import { command as server } from "../../cli/server.js";
import { command as status } from "../../cli/status.js";
import { command as top } from "../../cli/top.js";
import { command as user } from "../../cli/user.js";
import { outputOf, runInTerminal } from "../support/terminal.js";

const commands = {
  server,
  kv,
  status,
  doctor,
  top,
  member,
  backup,
  restore,
  bench,
  data,
  import: importCommand,
  migrate,
  gen,
  call,
  cert,
  user,
  role,
  docs,
};

/** Checks the conventions that all commands share. */
describe.each(Object.entries(commands))("mprpc %s", (name, command) => {
  it("documents every flag within the line width", async () => {
    const out = await outputOf(runInTerminal(command, ["--help"]));
    expect(out).toMatch(new RegExp(`^Usage: mprpc ${name} `));
    for (const flag of Object.keys(command.flags)) expect(out).toContain(`--${flag}`);
    expect(Math.max(...out.split("\n").map((line) => line.length))).toBeLessThanOrEqual(80);
  });

  it("rejects an unknown flag with a one-line error", async () => {
    const { code, out, err } = await runInTerminal(command, ["--bogus"]);
    expect({ code, out }).toEqual({ code: 2, out: "" });
    expect(err).toMatch(/^mprpc: .*--bogus.* \(see --help\)\n$/);
  });
});
