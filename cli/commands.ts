import type { Command } from "../lib/commandLine.js";

/** Each command is the module of the same name in this folder, which exports it as `command`. */
export const commands: Readonly<Record<string, string>> = {
  server: "run a node, or a whole cluster on this machine",
  kv: "read, write, watch and lock keys",
  status: "show every node of a cluster",
  doctor: "say what is wrong with a cluster, and what to do",
  top: "show the busiest clients and keys",
  member: "show, add, remove and replace the nodes of a cluster",
  user: "manage users, their passwords and their tokens",
  role: "what users may read and write",
  bench: "measure how fast a cluster puts and gets",
  cert: "make the certificates of nodes and users",
  backup: "back up a running cluster",
  restore: "begin a new cluster with a backup",
  data: "inspect and repair the data of stopped nodes",
  migrate: "move the data of a cluster of C++ nodes, and verify it",
  gen: "generate messages, services and stubs from .proto files",
  call: "list, describe and call the services of any mprpc server",
  completion: "let a shell complete these commands and their options",
};

export async function loadCommand(name: string): Promise<Command> {
  // A variable path: the build runs "gen" before the other commands can be compiled.
  const path = `./${name}.js`;
  const { command } = (await import(path)) as { command: Command };
  return command;
}
