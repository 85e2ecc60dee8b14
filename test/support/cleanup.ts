const closers: (() => unknown)[] = [];

/** Registers `close` with `closeAll`. Unlike `onTestFinished`, this also works in the fuzzers, without vitest. */
export function closeLater(close: () => unknown): void {
  closers.push(close);
}

/** Runs after every test: see `setup.ts`. */
export async function closeAll(): Promise<void> {
  for (const close of closers.splice(0).toReversed()) await close();
}
