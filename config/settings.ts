/** Reads settings from the config file, the environment and the command line. */

import { ConfigError } from "../lib/configError.js";
import { describeQuotedPath } from "../lib/files/links.js";
import {
  describeInvalid,
  type Option,
  type OptionTable,
  type OptionValues,
} from "../lib/options.js";
import type { MprpcConfig } from "./mprpcConfig.js";

type Tables = Readonly<Record<string, OptionTable>>;

/** The explicitly set options of each table, without defaults. */
export type SettingValues<T extends Tables> = {
  readonly [Group in keyof T]: Partial<OptionValues<T[Group]>>;
};

/** A violated constraint between settings. It is reported at the first of `keys` that was set. */
export type Conflict = readonly [keys: readonly string[], message: string];

/** The settings that a command accepts: every option in `tables` that has a description. */
export class SettingsSchema<T extends Tables> {
  readonly #tables: T;
  readonly #findConflict: (settings: SettingValues<T>) => Conflict | undefined;
  /** Keyed by the name of the setting. */
  readonly options = new Map<string, Option<unknown>>();

  constructor(tables: T, findConflict: (settings: SettingValues<T>) => Conflict | undefined) {
    this.#tables = tables;
    this.#findConflict = findConflict;
    for (const [key, option] of Object.values(tables).flatMap((table) => Object.entries(table)))
      if (typeof option !== "number" && option.description !== undefined)
        this.options.set(key, option);
  }

  /**
   * `flags` override the environment (`KV_<UPPER_SNAKE>`), which overrides the config file.
   * @throws ConfigError for an unknown key, an invalid value or conflicting settings.
   */
  read(
    config: Pick<MprpcConfig, "fileName" | "options">,
    environment: Readonly<Record<string, string | undefined>> = {},
    flags: ReadonlyMap<string, string> = new Map(),
  ): SettingValues<T> {
    const inputs = new Map<string, Input>();
    for (const [key, { value, line }] of config.options)
      inputs.set(key, { value, line, source: config.fileName });
    for (const key of this.options.keys()) {
      const source = environmentName(key);
      const value = environment[source]?.trim() ?? "";
      // Without its certificate, a port would fall back to weaker security.
      if (value === "" && environment[source] !== undefined && key.endsWith("File"))
        throw new ConfigError(source, 0, "is empty: give it a value, or leave it out");
      if (value !== "") inputs.set(key, { value, source, line: 0 });
    }
    for (const [key, value] of flags) inputs.set(key, { value, source: "--set", line: 0 });

    const values = [...inputs].map(([key, input]) => [key, this.#parse(key, input)] as const);
    const groups = Object.entries(this.#tables).map(([group, table]) => [
      group,
      Object.fromEntries(values.filter(([key]) => Object.hasOwn(table, key))),
    ]);
    const settings = Object.fromEntries(groups) as SettingValues<T>;
    const conflict = this.#findConflict(settings);
    if (conflict === undefined) return settings;
    const input = conflict[0].map((key) => inputs.get(key)).find(Boolean);
    throw new ConfigError(input?.source ?? "settings", input?.line ?? 0, conflict[1]);
  }

  #parse(key: string, { value, source, line }: Input): unknown {
    const option = this.options.get(key);
    if (option === undefined) {
      const problem = `unknown setting ${key}`;
      throw new ConfigError(
        source,
        line,
        `${problem} ("npx mprpc-raft docs reference/settings" lists all settings)`,
      );
    }
    const quoted = /(Dir|File)$/.test(key) ? describeQuotedPath(value) : undefined;
    if (quoted !== undefined) throw new ConfigError(source, line, `${key}: ${quoted}`);
    const parsed = parseAs(typeof option.default, value);
    if (option.isValid(parsed)) return parsed;
    throw new ConfigError(source, line, describeInvalid(key, option, JSON.stringify(value)));
  }
}

/** An unparsed value and its origin. */
interface Input {
  readonly value: string;
  readonly source: string;
  readonly line: number;
}

/** The environment variable that sets `key`: `KV_HEARTBEAT_MS` for `heartbeatMs`. */
export function environmentName(key: string): string {
  return `KV_${key.replace(/[A-Z]/g, (letter) => `_${letter}`).toUpperCase()}`;
}

/** Returns null if `value` is not of this type. */
function parseAs(type: string, value: string): unknown {
  if (type === "number") return /^-?[0-9]{1,15}$/.test(value) ? Number(value) : null;
  if (type === "boolean") return value === "true" || (value === "false" ? false : null);
  return value;
}
