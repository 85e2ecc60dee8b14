import { execFileSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { linkSync, readdirSync, renameSync, rmSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, onTestFinished, test } from "vitest";
import { LeaseHolder, probeHolder } from "../../embed/leaseHolder.js";
import { tempDir } from "../support/tempDir.js";

function listen() {
  const directory = tempDir();
  const holder = new LeaseHolder(directory);
  onTestFinished(() => holder.close());
  holder.chooseLeaseId(randomBytes(8));
  const name = readdirSync(directory)[0]!;
  const probe = (onAlive = () => {}, system = process.platform) =>
    probeHolder(directory, name, onAlive, system);
  return { holder, path: join(directory, name), probe };
}

describe.runIf(process.platform === "linux")("proof of death", () => {
  test("a copied or deleted socket proves nothing", async () => {
    const { path, probe } = listen();
    execFileSync("cp", ["-a", path, `${path}.copy`]);
    renameSync(`${path}.copy`, path);
    expect(await probe()).toBe("unprovable");
    rmSync(path);
    expect(await probe()).toBe("unprovable");
  });

  test("only a refusal is proof, and on macOS only without the process", async () => {
    const { holder, path, probe } = listen();
    const stopListening = (): void => {
      linkSync(path, `${path}.link`);
      holder.close();
      renameSync(`${path}.link`, path);
    };
    expect(await probe(stopListening)).toBe("unknown");
    expect(await probe(undefined, "darwin")).toBe("unknown");
    expect(await probe()).toBe("dead");
  });

  test("a lease keeps its random ID if there can be no socket", () => {
    const id = randomBytes(8);
    expect(new LeaseHolder(join(tempDir(), "missing")).chooseLeaseId(id)).toBe(id);
  });
});
