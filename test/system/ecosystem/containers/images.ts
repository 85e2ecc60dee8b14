import { cpSync, existsSync, mkdirSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import path from "node:path";
import { build } from "esbuild";
import { root } from "../../../support/processCluster.js";
import { execute } from "../../../support/subprocess.js";
import type { ContainerHost } from "./host.js";

export const serverImage = "mprpc-raft:0.5.0";
export const appImage = "app:1.0.0";

const baseArchive = path.join(root, "node_modules/.cache/bookworm-node24.tar");
const buildFlags = ["--isolation=chroot", "--network=host", "--pull-never"];

/** Returns the only code block of a guide that contains `text`, without the indentation of a list item. */
export function findBlock(guide: string, text: string): string {
  const page = readFileSync(path.join(root, "docs/guides", guide), "utf8");
  const blocks = [...page.matchAll(/^( *)```\w*\n(.*?)^\1```$/gms)]
    .map(([, indent, code]) => code!.replaceAll(new RegExp(`^${indent}`, "gm"), ""))
    .filter((code) => code.includes(text));
  if (blocks.length !== 1) throw new Error(`${blocks.length} blocks of ${guide} contain "${text}"`);
  return blocks[0]!;
}

export async function buildImages(host: ContainerHost, directory: string): Promise<void> {
  if (!existsSync(baseArchive)) await createBaseArchive(directory);
  const searchPath = "ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin";
  await host.podman(
    "import",
    "--change",
    searchPath,
    baseArchive,
    "docker.io/library/node:24-slim",
  );
  await buildServerImage(host, path.join(directory, "server"));
  await buildAppImage(host, path.join(directory, "app"));
}

/** Creates a stand-in for the official Node.js image, so that the tests need no image registry. */
async function createBaseArchive(cwd: string): Promise<void> {
  const script = `
    debootstrap --variant=minbase bookworm base
    micromamba create -y -q -p "$PWD/node" --relocate-prefix /usr/local -c conda-forge nodejs=24
    cp -a node/bin node/lib base/usr/local
    chroot base useradd --create-home --uid 1000 node
    tar -cf "$0" -C base --exclude=./var/cache/apt .`;
  const partial = `${baseArchive}.partial`;
  mkdirSync(path.dirname(baseArchive), { recursive: true });
  // The mount namespace keeps a failed debootstrap from leaving its mounts behind.
  await execute("unshare", ["--mount", "sh", "-ec", script, partial], { cwd });
  renameSync(partial, baseArchive);
}

/** Builds the shipped Containerfile with the guide's command. */
async function buildServerImage(host: ContainerHost, cwd: string): Promise<void> {
  cpSync(path.join(root, "examples/deploy"), path.join(cwd, "deploy"), { recursive: true });
  const pack = ["pack", "--silent", "--ignore-scripts", "--pack-destination", cwd];
  await execute("npm", pack, { cwd: root });

  // The build downloads the dependencies from this machine's registry, and trusts this machine's CAs.
  const { stdout: registry } = await execute("npm", ["config", "get", "registry"]);
  writeFileSync(path.join(cwd, "npmrc"), `cafile=/run/ca.crt\nregistry=${registry}`);
  const mounts = [
    `--volume=${cwd}/npmrc:/usr/local/etc/npmrc:ro`,
    "--volume=/etc/ssl/certs/ca-certificates.crt:/run/ca.crt:ro",
  ];
  const command = findBlock("deploying.md", "podman build").trim().split(" ");
  await host.run(command.toSpliced(2, 0, ...buildFlags, ...mounts), { cwd, isOnline: true });
}

/** Builds the program of the embedding guide into an image, which also contains `writer.ts`. */
async function buildAppImage(host: ContainerHost, cwd: string): Promise<void> {
  await build({
    entryPoints: [path.join(import.meta.dirname, "writer.ts")],
    outfile: path.join(cwd, "writer.mjs"),
    bundle: true,
    packages: "external",
    platform: "node",
    format: "esm",
  });
  const parts = ["process.env.ADDRESS", "let isReady", 'node.on("error"'];
  const program = parts.map((text) => findBlock("embedding.md", text)).join("");
  writeFileSync(path.join(cwd, "app.mts"), program);
  writeFileSync(
    path.join(cwd, "Containerfile"),
    `FROM ${serverImage}\nCOPY app.mts writer.mjs ./\nENTRYPOINT ["node", "app.mts"]\n`,
  );
  await host.run(["podman", "build", ...buildFlags, "--tag", appImage, "."], { cwd });
}
