/** An assertion in the core failed. This indicates a bug, and the node must stop. */
export class InvariantError extends Error {
  override readonly name = "InvariantError";
}

/** An assertion that stays enabled in production. `describe` is called only on failure. */
export function invariant(condition: boolean, describe: () => string): asserts condition {
  if (!condition) throw new InvariantError(describe());
}
