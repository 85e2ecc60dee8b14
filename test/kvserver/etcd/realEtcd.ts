import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import path from "node:path";
import { freePorts } from "../../support/freePorts.js";

/** A real single-member etcd with a fresh data directory. */
export class RealEtcd {
  readonly address: string;
  readonly #process: ReturnType<typeof spawn>;
  readonly #directory: string;

  private constructor(address: string, process: ReturnType<typeof spawn>, directory: string) {
    this.address = address;
    this.#process = process;
    this.#directory = directory;
  }

  /** @param extra more flags, by name. With `cert-file`, clients must use TLS. */
  static async start(extra: Readonly<Record<string, string>> = {}): Promise<RealEtcd> {
    const directory = await mkdtemp(path.join(tmpdir(), "etcd-test-"));
    const [clientPort, peerPort] = await freePorts(2);
    const client = `${"cert-file" in extra ? "https" : "http"}://127.0.0.1:${clientPort}`;
    const peer = `http://127.0.0.1:${peerPort}`;
    const flags = {
      "data-dir": directory,
      "listen-client-urls": client,
      "advertise-client-urls": client,
      "listen-peer-urls": peer,
      "initial-advertise-peer-urls": peer,
      "initial-cluster": `default=${peer}`,
      "log-level": "error",
      ...extra,
    };
    const args = Object.entries(flags).map(([name, value]) => `--${name}=${value}`);
    const child = spawn("etcd", args, { stdio: "ignore" });
    return new RealEtcd(new URL(client).host, child, directory);
  }

  async stop(): Promise<void> {
    const ended = once(this.#process, "exit");
    this.#process.kill();
    await ended;
    await rm(this.#directory, { recursive: true, force: true });
  }
}
