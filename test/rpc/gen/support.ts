import { mkdirSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import { afterAll } from "vitest";
import { command } from "../../../cli/gen.js";
import type { NamedCodec } from "../../../rpc/index.js";
import { runInTerminal, type CommandResult } from "../../support/terminal.js";

/**
 * A directory of .proto files inside the project, so that the generated code can resolve its imports. Create it
 * outside of tests and hooks; it is deleted after the last test.
 */
export class Protos {
  readonly directory: string;

  constructor(name: string) {
    this.directory = resolve("build", `${name}-${process.pid}`);
    mkdirSync(this.directory, { recursive: true });
    afterAll(() => rmSync(this.directory, { recursive: true, force: true }));
  }

  write(files: Readonly<Record<string, string>>): void {
    for (const [name, text] of Object.entries(files)) {
      const path = join(this.directory, name);
      mkdirSync(dirname(path), { recursive: true });
      writeFileSync(path, text);
    }
  }

  path(name: string): string {
    return join(this.directory, name);
  }

  /** Runs `mprpc-raft gen` with `--out` inside this directory. */
  generate(out: string, ...args: string[]): Promise<CommandResult> {
    const runtime = ["--runtime", "../../../rpc/runtime.js"];
    return runInTerminal(command, ["--out", this.path(out), ...runtime, ...args]);
  }

  async import(out: string, module = "services"): Promise<Record<string, unknown>> {
    return (await import(this.path(join(out, `${module}.js`)))) as Record<string, unknown>;
  }
}

export type AnyMessage = Record<string, unknown>;

export interface MessageClass {
  create(properties: unknown): AnyMessage;
  encode(message: unknown): { finish(): Uint8Array };
  decode(bytes: Uint8Array): AnyMessage;
}

export function getCodec(services: Record<string, unknown>, name: string): NamedCodec<AnyMessage> {
  return services[`${name}Codec`] as NamedCodec<AnyMessage>;
}
