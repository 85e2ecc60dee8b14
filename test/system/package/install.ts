import { mkdir, mkdtemp, rm, symlink, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import path from "node:path";
import type { TestProject } from "vitest/node";
import { execute } from "../../support/subprocess.js";

export interface Installed {
  readonly tarball: string;
  readonly files: readonly string[];
  readonly unpackedBytes: number;
  /** What `npm install` has written to stderr. */
  readonly warnings: string;
  /** A project that depends on the package and on nothing else. */
  readonly project: string;
  /** The prefix of a global installation, which also has the optional packages. */
  readonly prefix: string;
}

declare module "vitest" {
  export interface ProvidedContext {
    installed: Installed;
  }
}

/** Output of `npm pack --json`. */
interface Packed {
  readonly filename: string;
  readonly unpackedSize: number;
  readonly files: readonly { readonly path: string }[];
}

/** Vitest global setup: packs the package, and installs the tarball in both ways. */
export default async function install(vitest: TestProject): Promise<() => Promise<void>> {
  const dir = await mkdtemp(path.join(tmpdir(), "mprpc-package-"));
  const packing = ["pack", "--ignore-scripts", "--json", "--pack-destination", dir];
  const { stdout } = await execute("npm", packing, { maxBuffer: 16 * 1024 * 1024 });
  const [{ filename, files, unpackedSize }] = JSON.parse(stdout) as [Packed];
  const tarball = path.join(dir, filename);

  const [project, prefix] = [path.join(dir, "project"), path.join(dir, "global")];
  await mkdir(project);
  await writeFile(path.join(project, "package.json"), '{ "type": "module" }');
  const installing = ["install", "--no-audit", "--no-fund", tarball];
  const [{ stderr }] = await Promise.all([
    execute("npm", [...installing, "--prefix", project]),
    execute("npm", [...installing, "--prefix", prefix, "-g", "@peculiar/x509", "reflect-metadata"]),
  ]);
  for (const name of ["express-session", "keyv"])
    await symlink(path.resolve("node_modules", name), path.join(prefix, "lib/node_modules", name));

  const names = files.map((file) => file.path);
  vitest.provide("installed", {
    tarball,
    files: names,
    unpackedBytes: unpackedSize,
    warnings: stderr,
    project,
    prefix,
  });
  return () => rm(dir, { recursive: true, force: true });
}
