/** The key-value server's settings. */

import { findConflict, nodeTables } from "../cluster/settings.js";
import { SettingsSchema, type Conflict, type SettingValues } from "../config/settings.js";
import { chooseCompatibility } from "./cpp/compatibility.js";
import { kvDefaults, kvNodeTable, kvTable, type KvNodeOptions } from "./options.js";

export const kvTables = { ...nodeTables, replica: kvTable, node: kvNodeTable };
const schema = new SettingsSchema(kvTables, (values) => {
  const compatibility = chooseCompatibility(values.replica);
  return (
    findConflict(values, kvDefaults.maxKeyBytes, compatibility.raftDefaults) ??
    compatibility.findConflict(values.raft) ??
    findEtcdConflict(values.node)
  );
});

function findEtcdConflict(node: Partial<KvNodeOptions>): Conflict | undefined {
  const { etcdCertFile, etcdKeyFile, etcdTrustedCaFile } = node;
  if (!etcdCertFile !== !etcdKeyFile)
    return [["etcdCertFile", "etcdKeyFile"], "etcdCertFile and etcdKeyFile must be set together"];
  if (etcdTrustedCaFile && !etcdCertFile)
    return [["etcdTrustedCaFile"], "etcdTrustedCaFile requires etcdCertFile and etcdKeyFile"];
  return undefined;
}

export type Settings = SettingValues<typeof kvTables>;
/** Reads and validates the server's settings: see `SettingsSchema.read`. */
export const readSettings = schema.read.bind(schema);
export const allSettings = schema.options;
