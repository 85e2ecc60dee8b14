import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import * as fs from "node:fs";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { eventually, waitTimeoutMs } from "../../support/eventually.js";
import { installed } from "./installed.js";

const hostNames = `127.0.0.1 localhost
10.0.0.1 app-1
10.0.0.2 app-2 node1.example
10.0.0.3 app-3
10.0.0.4 app-4 etcd-1
10.0.0.5 etcd-2`;

/** Runs as the first process of a PID namespace, so the kernel stops all others when its standard input is closed. */
const setUp = `
mount -t tmpfs tmpfs /run
ip link add name lan type bridge
ip link set lan up
for n in 1 2 3 4 5 100; do
  host=10.0.0.$n
  mkdir -p $MACHINES/$host/bin /run/$host/{etc,upper,work,lib}
  touch $MACHINES/$host/.variables
  mount -t overlay overlay -o lowerdir=/etc,upperdir=/run/$host/upper,workdir=/run/$host/work /run/$host/etc
  echo "${hostNames}" >/run/$host/etc/hosts
  ip netns add $host
  ip link add name port$n master lan up type veth peer name eth0 netns $host
  printf '%s\\n' "address add $host/24 dev eth0" "link set eth0 up" "link set lo up" | ip -n $host -batch -
done
echo ready
read || true`;

/** A shell script that has been started on a machine. */
export interface Job {
  readonly exitCode: Promise<number | null>;
  /** Standard output and standard error so far. */
  output(): string;
  /** Resolves to the output once it contains `text`. */
  prints(text: string): Promise<string>;
}

/** A machine with its own network interface, home directory, /etc and /var/lib. */
export class Machine {
  readonly host: string;
  readonly #network: Machines;

  constructor(network: Machines, host: string) {
    this.#network = network;
    this.host = host;
  }

  write(file: string, text: string): void {
    fs.writeFileSync(path.join(this.#network.dir, this.host, file), text, { mode: 0o700 });
  }

  start(script: string): Job {
    return this.#network.start(["ssh", this.host, script]);
  }

  /** Resolves to the output. Rejects if a command fails, unless `exitCode` is expected. */
  async run(script: string, exitCode = 0): Promise<string> {
    const job = this.start(script);
    const code = await Promise.race([job.exitCode, sleep(waitTimeoutMs, "none", { ref: false })]);
    if (code === exitCode) return job.output();
    throw new Error(`exit code ${code} on ${this.host}:\n${script}\n${job.output()}`);
  }

  /** Runs a script until it succeeds: for commands that don't wait for a node to start, or have a short timeout. */
  async retry(script: string): Promise<string> {
    const deadline = performance.now() + waitTimeoutMs;
    for (;;) {
      try {
        return await this.run(script);
      } catch (error) {
        if (performance.now() > deadline) throw error;
        // Each attempt starts a process.
        await sleep(2_000);
      }
    }
  }

  /** Stops all processes of this machine. */
  async stop(): Promise<void> {
    const list = `$(ip netns pids ${this.host})`;
    const script = `kill ${list}; while [ -n "${list}" ]; do sleep 0.2; done`;
    await this.#network.start(["bash", "-c", script]).exitCode;
  }
}

/**
 * The machines that the guides name, made of namespaces, so that commands run with their addresses, ports and paths
 * unchanged. The programs in bin/ stand in for those that would leave these machines. Requires root.
 */
export class Machines implements AsyncDisposable {
  readonly dir = fs.mkdtempSync(path.join(installed.prefix, "../machines-"));
  /** The reader's own machine. It starts with the tarball, and nothing installed. */
  readonly own = new Machine(this, "10.0.0.100");
  /** 10.0.0.1 to 10.0.0.3. */
  readonly nodes = [this.at(1), this.at(2), this.at(3)] as const;
  readonly #env = {
    PATH: `${path.join(import.meta.dirname, "bin")}:${process.env["PATH"]}`,
    MACHINES: this.dir,
    npm_config_prefix: installed.prefix,
    npm_config_offline: "true",
    npm_config_update_notifier: "false",
  };
  readonly #init: ChildProcess;
  #jobs = 0;

  private constructor() {
    const flags = ["--net", "--mount", "--pid", "--fork", "--mount-proc"];
    this.#init = spawn("unshare", [...flags, "bash", "--norc", "-ec", setUp], {
      env: this.#env,
      stdio: ["pipe", "pipe", "inherit"],
    });
  }

  static async create(): Promise<Machines> {
    const machines = new Machines();
    const init = machines.#init;
    await Promise.race([once(init.stdout!, "data"), once(init, "exit")]);
    if (init.exitCode !== null) throw new Error("failed to create the namespaces");
    const home = path.join(machines.dir, machines.own.host);
    fs.copyFileSync(installed.tarball, path.join(home, path.basename(installed.tarball)));
    // Provides what the guides install besides the package, such as typescript.
    fs.symlinkSync(path.resolve("node_modules"), path.join(machines.dir, "node_modules"));
    return machines;
  }

  /** Returns the machine 10.0.0.`n`, for `n` from 1 to 5. */
  at(n: number): Machine {
    return new Machine(this, `10.0.0.${n}`);
  }

  start(command: readonly string[]): Job {
    // A background process would keep a pipe open.
    const file = path.join(this.dir, `${this.#jobs++}.out`);
    const descriptor = fs.openSync(file, "a");
    const { pid } = this.#init;
    const flags = [`--target=${pid}`, "--net", "--mount", `--pid=/proc/${pid}/ns/pid_for_children`];
    const child = spawn("nsenter", [...flags, ...command], {
      env: this.#env,
      stdio: ["ignore", descriptor, descriptor],
    });
    fs.closeSync(descriptor);
    const output = (): string => fs.readFileSync(file, "utf8");
    const prints = (text: string): Promise<string> =>
      eventually(text, async () => output().includes(text) && output()).catch(() => {
        throw new Error(
          `"${text}" is missing from the output of ${command.join(" ")}\n${output()}`,
        );
      });
    return { exitCode: new Promise((resolve) => child.once("exit", resolve)), output, prints };
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const exited = once(this.#init, "exit");
    this.#init.stdin!.end();
    await exited;
    fs.rmSync(this.dir, { recursive: true, force: true });
  }
}
