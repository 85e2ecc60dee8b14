import type { Mutant } from "./mutant.js";

const layer = "commandLine";

export const commandLineMutants: readonly Mutant[] = [
  {
    name: "command accepted without a separator",
    breaks: "a command's own --namespace makes it run under another lock",
    layer,
    file: "cli/commandLine.ts",
    from: "countBefore === count",
    to: "countBefore >= count",
  },
  {
    name: "--namespace accepted without a separator",
    breaks: "clearing tenant/9 on the command line deletes tenant/99",
    layer,
    file: "cli/namespaceFlag.ts",
    from: "endsInByte || !lacksSeparator(namespace)",
    to: "true",
  },
  {
    name: "role accepted without a separator",
    breaks: "a role for tenant/9 reads and deletes the keys of tenant/99",
    layer,
    file: "cli/role.ts",
    from: "parseNamespace({ namespace: text, escaped })",
    to: "parseBytes(text, { escaped })",
  },
  {
    name: "descendants of a lock's command survive",
    breaks: "a script's child works under the next holder",
    layer,
    file: "cli/kv/runCommand.ts",
    from: "descendants.update(child.pid);",
    to: "",
  },
  {
    name: "SIGHUP ends the descendants of a lock's command",
    breaks: "a hangup ends a process that was started with nohup",
    layer,
    file: "cli/kv/runCommand.ts",
    from: 'if (signal === "SIGHUP") child.kill(signal);',
    to: 'if (signal === "SIGHUP") end(signal);',
  },
  {
    name: "import without a check for absence",
    breaks: "an import overwrites a key that another client has just created",
    layer,
    file: "cli/kv/importKeys.ts",
    from: "transaction.check(key, null)",
    to: "void key",
  },
  {
    name: "export trusts the TTL of a replaced version",
    breaks: "a key gets the deadline of another version",
    layer,
    file: "cli/kv/exportKeys.ts",
    from: "current?.modRevision === entry.revision",
    to: "current !== undefined",
  },
  {
    name: "export lists without a revision",
    breaks: "an export mixes revisions",
    layer,
    file: "cli/kv/exportKeys.ts",
    from: "list({ prefix }, { revision })",
    to: "list({ prefix })",
  },
  {
    name: "a long cell widens its column",
    breaks: "one long key multiplies the size of a listing",
    layer,
    file: "cli/table.ts",
    from: "if (length <= maxColumnWidth) ",
    to: "",
  },
];
