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
];
