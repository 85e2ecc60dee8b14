// Runs `npm start` and the Clerk test program on any platform. Argument: DATA_DIR

import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";

const env = { ...process.env, KV_DATA_DIR: process.argv[2] };
// On Windows, npm is a batch file, which needs a shell.
const npm = spawn("npm start", { env, shell: true, stdio: ["ignore", "pipe", "inherit"] });
const closed = once(npm, "close");
let output = "";
await new Promise((resolve, reject) => {
  npm.stdout.on("data", (chunk) => (output += chunk).includes("Ctrl-C") && resolve());
  npm.once("close", () => reject(new Error(`npm start has exited:\n${output}`)));
});
console.log(output);
try {
  execFileSync(process.execPath, ["dist/clerk/main.js", "-f", "nodes.conf", "-n", "5"], {
    stdio: "inherit",
  });
} finally {
  // Windows has no signal that could be sent to the launcher, which exits once its nodes have.
  for (const [, pid] of output.matchAll(/pid (\d+)/g)) process.kill(Number(pid));
  await closed;
}
