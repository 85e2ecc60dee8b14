import { execute } from "../../../support/subprocess.js";

export function environment(endpoints: string): NodeJS.ProcessEnv {
  return {
    ...process.env,
    ETCDCTL_API: "3",
    ETCDCTL_ENDPOINTS: endpoints,
    // On a busy machine, an etcd login may exceed the default timeout of 5 s.
    ETCDCTL_COMMAND_TIMEOUT: "60s",
    ETCDCTL_DIAL_TIMEOUT: "60s",
  };
}

/** Runs etcdctl and returns its stdout and stderr, without the client's log lines. */
export async function etcdctl(endpoints: string, command: string): Promise<string> {
  const options = { env: environment(endpoints) };
  const output = await execute("etcdctl", command.split(" "), options).catch(
    (error: { stdout: string; stderr: string }) => error,
  );
  const lines = `${output.stdout}${output.stderr}`.split("\n");
  return lines.filter((line) => !line.startsWith("{")).join("\n");
}
