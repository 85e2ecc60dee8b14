import { readFileSync } from "node:fs";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import path from "node:path";
import { freePorts } from "../../lib/freePorts.js";
import { issueCertificates, openAll } from "./certificates.js";
import { EtcdClient } from "./etcdClient.js";
import { connectLeanly } from "./leanEtcdClient.js";
import { ManagedProcess, eventually, maxRestartMs, restartPollMs } from "./processes.js";
import type { Caller, EtcdTarget, Processes } from "./target.js";

interface Member {
  readonly url: string;
  readonly executable: ManagedProcess;
}

/** An etcd cluster on loopback with default settings, accessed through `LeanEtcdClient`. */
export class EtcdCluster implements EtcdTarget {
  readonly name: string;
  readonly #file: string;
  readonly #size: number;
  readonly #tls: boolean;
  readonly #flags: Readonly<Record<string, string>>;
  #dir = "";
  #members: Member[] = [];
  #killed: readonly Member[] = [];

  constructor(file: string, size: number, tls = false, flags: Record<string, string> = {}) {
    this.name = tls ? "etcd-tls" : "etcd";
    this.#file = file;
    this.#size = size;
    this.#tls = tls;
    this.#flags = flags;
  }

  async start(): Promise<void> {
    this.#dir = await mkdtemp(path.join(tmpdir(), "etcd-bench-"));
    if (this.#tls)
      await issueCertificates(this.#dir, this.#size, (ca, id) =>
        ca.issueServer(`m${id}`, ["127.0.0.1"]),
      );
    const formatUrl = (port: number | undefined): string =>
      `${this.#tls ? "https" : "http"}://127.0.0.1:${port}`;
    const ports = await freePorts(2 * this.#size);
    const names = Array.from({ length: this.#size }, (_, id) => `m${id}`);
    const all = names.map((name, id) => `${name}=${formatUrl(ports[this.#size + id])}`).join(",");
    this.#members = names.map((name, id) => {
      const client = formatUrl(ports[id]);
      const peer = formatUrl(ports[this.#size + id]);
      const flags: Record<string, string> = {
        name,
        "data-dir": path.join(this.#dir, name),
        "log-level": "error",
        "listen-client-urls": client,
        "advertise-client-urls": client,
        "listen-peer-urls": peer,
        "initial-advertise-peer-urls": peer,
        "initial-cluster": all,
        "initial-cluster-state": "new",
        ...this.#flags,
        ...(this.#tls && tlsFlags(path.join(this.#dir, `node${id}`))),
      };
      const executable = new ManagedProcess(this.#file, flags);
      return { url: client, executable };
    });
    await eventually(() => this.#leader());
  }

  async connect(connections: number): Promise<Caller[]> {
    const leader = await eventually(() => this.#leader());
    if (!this.#tls) return connectLeanly(new URL(leader.url).host, connections);
    return openAll(connections, this.#tls, async () => {
      const client = this.#createClient(leader);
      await client.put("warm", Buffer.from("up"));
      return client;
    });
  }

  /** `host:port`. */
  async leaderAddress(): Promise<string> {
    return new URL((await eventually(() => this.#leader())).url).host;
  }

  async endpoints(): Promise<string[]> {
    const all = this.#members.map(({ url }) => new URL(url).host);
    return [...new Set([await this.leaderAddress(), ...all])];
  }

  async processes(): Promise<Processes> {
    const leader = await eventually(() => this.#leader());
    const followers = this.#members.filter((member) => member !== leader);
    return {
      leader: leader.executable.pid,
      followers: followers.map(({ executable }) => executable.pid),
    };
  }

  async counters(): Promise<null> {
    return null;
  }

  async kill(which: "one" | "all"): Promise<void> {
    const leader = which === "all" ? null : await eventually(() => this.#leader());
    const others = this.#members.filter((member) => member !== leader);
    this.#killed = which === "all" ? others : others.slice(0, 1);
    await Promise.all(this.#killed.map(({ executable }) => executable.stop()));
  }

  /** A linearizable read blocks until the member has applied all committed entries. */
  async revive(): Promise<void> {
    for (const { executable } of this.#killed) executable.start();
    await Promise.all(
      this.#killed.map((member) =>
        eventually(
          async () => {
            const client = this.#createClient(member);
            await client.get("any").finally(() => void client.close());
          },
          maxRestartMs,
          restartPollMs,
        ),
      ),
    );
    this.#killed = [];
  }

  async stop(): Promise<void> {
    await Promise.all(this.#members.map(({ executable }) => executable.stop()));
    await rm(this.#dir, { recursive: true, force: true });
  }

  #createClient({ url }: Member): EtcdClient {
    if (!this.#tls) return new EtcdClient(url);
    const read = (name: string): Buffer => readFileSync(path.join(this.#dir, "client", name));
    return new EtcdClient(url, { ca: read("ca.crt"), cert: read("tls.crt"), key: read("tls.key") });
  }

  async #leader(): Promise<Member> {
    for (const member of this.#members) {
      const client = this.#createClient(member);
      try {
        if (await client.isLeader()) return member;
      } finally {
        await client.close();
      }
    }
    throw new Error("the etcd cluster has no leader");
  }
}

/** With a trusted CA, etcd also requires certificates from clients and peers. */
function tlsFlags(folder: string): Readonly<Record<string, string>> {
  const file = (name: string): string => path.join(folder, name);
  return {
    "cert-file": file("tls.crt"),
    "key-file": file("tls.key"),
    "trusted-ca-file": file("ca.crt"),
    "peer-cert-file": file("tls.crt"),
    "peer-key-file": file("tls.key"),
    "peer-trusted-ca-file": file("ca.crt"),
  };
}
