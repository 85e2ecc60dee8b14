import type { CommandTable } from "./commandLine.js";

/** Each command's module and summary. A module is loaded on demand, so that a client does not load the server. */
export const commands: CommandTable = {
  server: [
    () => import("./server/serverCommand.js"),
    "run a node, or a whole cluster on this machine",
  ],
  kv: [() => import("./kv.js"), "read, write, watch and lock keys"],
  cron: [() => import("./cron.js"), "show the cron jobs and their last runs"],
  queue: [() => import("./queue.js"), "show and pause the queues, and manage their jobs"],
  status: [() => import("./status.js"), "show the status of every node"],
  doctor: [() => import("./doctor.js"), "diagnose cluster problems and suggest fixes"],
  admin: [() => import("./admin.js"), "let a browser or Prometheus in, with the shared secret"],
  member: [() => import("./member.js"), "list, add, promote, remove and replace members"],
  user: [() => import("./user.js"), "manage users, passwords and tokens"],
  role: [() => import("./role.js"), "manage roles and their permissions"],
  history: [() => import("./history.js"), "show or change how much history is retained"],
  cert: [() => import("./cert.js"), "issue TLS certificates for nodes and users"],
  backup: [() => import("./backup.js"), "back up a running cluster"],
  restore: [() => import("./restore.js"), "create a new cluster from a backup"],
  data: [() => import("./data.js"), "inspect and repair the data of stopped nodes"],
  migrate: [() => import("./migrate.js"), "migrate and verify the data of a C++ cluster"],
  gen: [() => import("./gen.js"), "generate messages, services and stubs from .proto files"],
  call: [() => import("./call.js"), "list, describe and call the services of any mprpc server"],
  docs: [() => import("./docs.js"), "list and print the guides"],
  completion: [
    async () => ({ command: (await import("./completion.js")).createCompletion(commands) }),
    "print a shell completion script",
  ],
};
