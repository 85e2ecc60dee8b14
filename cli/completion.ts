/** `mprpc-raft completion`: shell completion scripts for commands, subcommands and options. */

import type { Option } from "commander";
import { createOptions, exitCodes, UsageError } from "./commandLine.js";
import type { Command, CommandTable } from "./commandLine.js";

const description = `Prints a completion script for bash, zsh or fish. It completes the globally
installed command. To install it:

  bash   in ~/.bashrc:  source <(mprpc-raft completion bash)
  zsh    in ~/.zshrc, after compinit:  source <(mprpc-raft completion zsh)
  fish   mprpc-raft completion fish > ~/.config/fish/completions/mprpc-raft.fish`;

const notes = `Exit codes: 0 success; 2 usage error.`;

interface CommandInfo {
  readonly name: string;
  readonly about: string;
  readonly subcommands: readonly string[];
  readonly flags: readonly Option[];
}

const shells: Readonly<Record<string, (all: readonly CommandInfo[]) => string>> = {
  bash,
  zsh,
  fish,
};

export const createCompletion = (commands: CommandTable): Command => ({
  name: "npx mprpc-raft completion",
  operands: "<shell>",
  description,
  notes,
  async run(_values, operands, terminal) {
    const [name = ""] = operands;
    const script = Object.hasOwn(shells, name) ? shells[name] : undefined;
    if (script === undefined) throw new UsageError(`SHELL must be bash, zsh or fish, not ${name}`);
    const all: CommandInfo[] = [];
    for (const [each, [load, about]] of Object.entries(commands)) {
      const { flags, subcommands = each === "completion" ? shells : {} } = (await load()).command;
      all.push({
        name: each,
        about,
        flags: createOptions(flags),
        subcommands: Object.keys(subcommands),
      });
    }
    await terminal.writeOut(script(all));
    return exitCodes.done;
  },
});

function formatOptions({ flags }: CommandInfo): string {
  return [...flags.map(({ long }) => long), "--help"].join(" ");
}

function bash(all: readonly CommandInfo[]): string {
  const cases = all.map((each) => {
    const names = each.subcommands.join(" ");
    return `    ${each.name}) names="${names}"; options="${formatOptions(each)}" ;;\n`;
  });
  return `_mprpc_raft() {
  local names= options= word="\${COMP_WORDS[COMP_CWORD]}"
  case "\${COMP_WORDS[1]}" in
${cases.join("")}  esac
  if [ "$COMP_CWORD" = 1 ]; then names="${all.map(({ name }) => name).join(" ")}"; options="--help --version"
  elif [ "$COMP_CWORD" != 2 ]; then names=; fi
  case "$word" in
    -*) COMPREPLY=($(compgen -W "$options" -- "$word")) ;;
    *) COMPREPLY=($(compgen -W "$names" -- "$word")) ;;
  esac
}
complete -o default -F _mprpc_raft mprpc-raft
`;
}

function zsh(all: readonly CommandInfo[]): string {
  const names = all.map(({ name, about }) => `    '${name}:${about}'\n`);
  const cases = all.map(
    (each) =>
      `    ${each.name}) names=(${each.subcommands.join(" ")}); options=(${formatOptions(each)}) ;;\n`,
  );
  return `#compdef mprpc-raft
_mprpc_raft() {
  local -a all names options
  all=(
${names.join("")}  )
  if (( CURRENT == 2 )); then _describe command all; return; fi
  case "$words[2]" in
${cases.join("")}  esac
  if [[ "$PREFIX" == -* ]]; then compadd -a options
  elif (( CURRENT == 3 && $#names > 0 )); then compadd -a names
  else _files; fi
}
compdef _mprpc_raft mprpc-raft
`;
}

function fish(all: readonly CommandInfo[]): string {
  const lines = all.flatMap(({ name, about, subcommands, flags }) => {
    const after = `complete -c mprpc-raft -n "__fish_seen_subcommand_from ${name}"`;
    return [
      `complete -c mprpc-raft -n __fish_use_subcommand -f -a ${name} -d "${about}"`,
      ...(subcommands.length === 0 ? [] : [`${after} -a "${subcommands.join(" ")}"`]),
      ...flags.map(({ long = "", short, required }) => {
        const shortForm = short === undefined ? "" : ` -s ${short.slice(1)}`;
        return `${after} -l ${long.slice(2)}${shortForm}${required ? " -r" : ""}`;
      }),
    ];
  });
  return `${lines.join("\n")}\n`;
}
