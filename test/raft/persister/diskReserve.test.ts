import { describe, expect, it } from "vitest";
import type { DiskSpace } from "../../../raft/persister/persister.js";
import type { WalPersister } from "../../../raft/persister/walPersister.js";
import { MemoryDisk } from "../../support/memoryDisk.js";
import { entries, open, save } from "./support.js";

const reserve = 100_000;

/** A persister whose free-space check is triggered by the test. */
class Watched {
  readonly disk = new MemoryDisk();
  readonly heard: boolean[] = [];
  readonly logged: string[] = [];
  stops = 0;
  checks = 0;
  #task: () => void = () => {};

  async open(diskReserveBytes = reserve): Promise<WalPersister> {
    const persister = await open(this.disk, {
      diskReserveBytes,
      every: (_ms, task) => {
        this.#task = task;
        return () => this.stops++;
      },
      log: (message) => this.logged.push(message),
    });
    persister.onSpace = ({ isLow }: DiskSpace) => this.heard.push(isLow);
    return persister;
  }

  free(bytes: number): void {
    this.disk.freeBytes = () => {
      this.checks++;
      return bytes;
    };
  }

  async check(): Promise<void> {
    this.#task();
    await new Promise(setImmediate);
  }
}

describe("free disk space", () => {
  it("is checked when the directory is opened", async () => {
    const watched = new Watched();
    watched.free(reserve - 1);
    const persister = await watched.open();
    expect(persister.space).toEqual({
      directory: "/data",
      freeBytes: reserve - 1,
      reserveBytes: reserve,
      resumeBytes: 125_000,
      isLow: true,
    });
    await persister.close();
  });

  it("is low below the reserve, until it exceeds the reserve by 25%", async () => {
    const watched = new Watched();
    const persister = await watched.open();
    for (const free of [reserve, reserve - 1, 0, reserve, 124_999, 125_000, reserve]) {
      watched.free(free);
      await watched.check();
    }
    expect(watched.heard).toEqual([true, false]);
    expect(persister.space).toMatchObject({ freeBytes: reserve, isLow: false });
    await persister.close();
  });

  it("is checked before a segment is created", async () => {
    const watched = new Watched();
    const persister = await watched.open();
    watched.free(0);
    await save(persister, { entries: entries(1, 300) });
    await persister.close();
    expect(watched.heard).toEqual([true]);
  });

  it("does not block writes of accepted entries when it is low", async () => {
    const watched = new Watched();
    watched.free(0);
    const persister = await watched.open();
    await save(persister, { hardState: { term: 1, votedFor: 0 }, entries: entries(1, 10) });
    await persister.close();
    const again = await watched.open();
    expect(again.recovered.entries).toHaveLength(10);
    await again.close();
  });

  it("is assumed to be sufficient when unknown, with one warning", async () => {
    const watched = new Watched();
    watched.disk.fault = (operation) => (operation === "freeBytes" ? "ENOSYS" : null);
    const persister = await watched.open();
    await watched.check();
    expect(persister.space.isLow).toBe(false);
    expect(watched.logged).toEqual(["failed to determine free disk space"]);
    await persister.close();
  });

  it("is reported but never low when there is no reserve", async () => {
    const watched = new Watched();
    watched.free(0);
    const persister = await watched.open(0);
    await watched.check();
    expect(persister.space).toMatchObject({ freeBytes: 0, isLow: false });
    await persister.close();
  });

  it("is no longer checked after close", async () => {
    const watched = new Watched();
    const persister = await watched.open();
    await persister.close();
    watched.free(0);
    await watched.check();
    expect([watched.stops, watched.checks, watched.heard]).toEqual([1, 0, []]);
  });
});
