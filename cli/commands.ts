import type { Command } from "../lib/commandLine.js";

/** Command summaries. Each command is exported as `command` by the module of the same name in this directory. */
export const commands: Readonly<Record<string, string>> = {
  server: "run a node, or a whole cluster on this machine",
  kv: "read, write, watch and lock keys",
  status: "show the status of every node",
  doctor: "diagnose cluster problems and suggest fixes",
  top: "show the busiest clients and keys",
  member: "list, add, promote, remove and replace members",
  user: "manage users, passwords and tokens",
  role: "manage roles and their permissions",
  history: "show or change how much history is retained",
  bench: "measure put and get performance",
  cert: "issue TLS certificates for nodes and users",
  backup: "back up a running cluster",
  restore: "create a new cluster from a backup",
  data: "inspect and repair the data of stopped nodes",
  import: "copy an etcd cluster to a backup",
  migrate: "migrate and verify the data of a C++ cluster",
  gen: "generate messages, services and stubs from .proto files",
  call: "list, describe and call the services of any mprpc server",
  completion: "print a shell completion script",
};

export async function loadCommand(name: string): Promise<Command> {
  // Use a computed path, because the build runs "gen" before the other commands can be compiled.
  const path = `./${name}.js`;
  const { command } = (await import(path)) as { command: Command };
  return command;
}
