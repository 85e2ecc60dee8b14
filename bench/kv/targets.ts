import { EtcdCluster } from "./etcdCluster.js";
import { EtcdPortCluster } from "./etcdPortCluster.js";
import { MprpcCluster } from "./mprpcCluster.js";
import { findExecutable } from "./processes.js";
import { RedisNode } from "./redisNode.js";
import type { Target } from "./target.js";

/** Prints progress; on a terminal it overwrites the current line. */
export function note(text: string): void {
  process.stderr.write(process.stderr.isTTY ? `\r\x1b[K${text}` : `${text}\n`);
}

/** Finds an executable from a Debian package. Prints a notice and returns null if it is missing. */
function findDebianExecutable(program: string, packageName: string): string | null {
  const file = findExecutable(program);
  if (file === null)
    note(`skipping ${program}: not found on PATH (install the Debian package ${packageName})\n`);
  return file;
}

/** Returns null, and prints the reason, if the target's executable is missing. */
export function createTarget(name: string, nodes: number): Target | null {
  switch (name) {
    case "mprpc-raft":
    case "mprpc-raft-tls":
      return new MprpcCluster(nodes, [], name.endsWith("-tls"));
    case "etcd-port":
      return new EtcdPortCluster(nodes);
    case "etcd":
    case "etcd-tls": {
      const file = findDebianExecutable("etcd", "etcd-server");
      return file === null ? null : new EtcdCluster(file, nodes, name.endsWith("-tls"));
    }
    case "redis": {
      const file = findDebianExecutable("redis-server", "redis-server");
      return file === null ? null : new RedisNode(file);
    }
    default:
      throw new Error(`unknown target ${name}`);
  }
}
