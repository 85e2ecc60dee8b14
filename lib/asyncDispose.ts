/** Registers `end` as the `await using` disposer, if the runtime has `Symbol.asyncDispose`. */
export function setAsyncDispose<T extends object>(
  prototype: T,
  end: (this: T) => Promise<void>,
): void {
  if (typeof Symbol.asyncDispose !== "symbol") return;
  Object.defineProperty(prototype, Symbol.asyncDispose, { value: end });
}
