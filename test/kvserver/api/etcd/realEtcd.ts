import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import path from "node:path";
import { freePorts } from "../../../support/freePorts.js";

/** Returns the version of the etcd on the PATH, such as "3.7.1". */
export function getEtcdVersion(): string {
  return /\d+\.\d+\.\d+/.exec(execFileSync("etcd", ["--version"], { encoding: "utf8" }))![0];
}

/** A real etcd member with a fresh data directory. */
export class RealEtcd {
  readonly address: string;
  readonly #process: ReturnType<typeof spawn>;
  readonly #directory: string;

  private constructor(address: string, process: ReturnType<typeof spawn>, directory: string) {
    this.address = address;
    this.#process = process;
    this.#directory = directory;
  }

  static async start(): Promise<RealEtcd> {
    return (await RealEtcd.startCluster(1))[0]!;
  }

  /** @param extra more flags, by name. */
  static async startCluster(size: number, extra: object = {}): Promise<RealEtcd[]> {
    const ports = await freePorts(2 * size);
    const peers = ports.splice(size).map((port) => `http://127.0.0.1:${port}`);
    const urls = ports.map((port) => `http://127.0.0.1:${port}`);
    const startMember = async (client: string, id: number): Promise<RealEtcd> => {
      const directory = await mkdtemp(path.join(tmpdir(), "etcd-test-"));
      const flags = {
        name: `member${id}`,
        "data-dir": directory,
        "listen-client-urls": client,
        "advertise-client-urls": client,
        "listen-peer-urls": peers[id],
        "initial-advertise-peer-urls": peers[id],
        "initial-cluster": peers.map((peer, each) => `member${each}=${peer}`).join(","),
        "log-level": "error",
        ...extra,
      };
      const args = Object.entries(flags).map(([name, value]) => `--${name}=${value}`);
      const child = spawn("etcd", args, { stdio: "ignore" });
      return new RealEtcd(new URL(client).host, child, directory);
    };
    return Promise.all(urls.map(startMember));
  }

  async stop(): Promise<void> {
    // A graceful stop would first try to transfer the leadership.
    if (this.#process.kill("SIGKILL")) await once(this.#process, "exit");
    await rm(this.#directory, { recursive: true, force: true });
  }
}
