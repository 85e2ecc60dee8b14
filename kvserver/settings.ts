/** The key-value server's settings. */
import { findConflict, nodeTables } from "../cluster/settings.js";
import { SettingsSchema, type SettingValues } from "../config/settings.js";
import { kvDefaults, kvNodeTable, kvTable } from "./options.js";

const tables = { ...nodeTables, replica: kvTable, node: kvNodeTable };
const schema = new SettingsSchema(tables, (values) => findConflict(values, kvDefaults.maxKeyBytes));

export type Settings = SettingValues<typeof tables>;
/** Reads and validates the server's settings: see `SettingsSchema.read`. */
export const readSettings = schema.read.bind(schema);
export const describeSettings = (): string => schema.describe();
