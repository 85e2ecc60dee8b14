/**
 * Use this instead of `instanceof Error`. Jest runs code in a `vm` context with its own `Error` class, while the errors
 * of Node.js come from the main context.
 */
export function isError(value: unknown): value is Error {
  // oxlint-disable-next-line unicorn/no-instanceof-builtins
  if (value instanceof Error) return true;
  const tag = Object.prototype.toString.call(value);
  return tag === "[object Error]" || tag === "[object DOMException]";
}

/** The text of anything that was thrown, which need not be an Error. */
export function messageOf(thrown: unknown): string {
  return isError(thrown) ? thrown.message : String(thrown);
}

/** A value as error texts show it, so that "5" does not look like 5. */
export function shown(value: unknown): string {
  return typeof value === "string" ? JSON.stringify(value) : String(value);
}

/** Wraps anything that was thrown and is no Error. */
export function asError(thrown: unknown): Error {
  return isError(thrown) ? thrown : new Error(String(thrown));
}

/** The code of a system error, such as `ENOENT`; the text of any other error. */
export function errnoOf(thrown: unknown): string {
  const code = isError(thrown) && "code" in thrown ? thrown.code : undefined;
  return typeof code === "string" ? code : messageOf(thrown);
}

/**
 * Waits for the import of an optional peer dependency, or of a module that needs one.
 * @param user what needs the packages, as the subject of a sentence.
 * @throws Error that says what to install.
 */
export async function optionalImport<T>(
  loading: Promise<T>,
  user: string,
  packages: readonly string[],
): Promise<T> {
  try {
    return await loading;
  } catch (error) {
    const names = packages.join(" and ");
    const problem =
      errnoOf(error) === "ERR_MODULE_NOT_FOUND"
        ? `${user} needs ${names}: npm install -D ${packages.join(" ")}`
        : `${names} can't be loaded: ${messageOf(error)}`;
    throw new Error(problem, { cause: error });
  }
}
