import { getErrorMessage } from "../../../lib/errors.js";

interface Helpful {
  readonly values: { readonly help?: boolean | undefined };
}

/** Returns the result of `parse`. Prints the usage and exits on --help or invalid arguments. */
export function orUsage<T extends Helpful>(help: string, parse: () => T): T["values"] {
  try {
    const { values } = parse();
    if (values.help !== true) return values;
    console.log(help);
    return process.exit(0);
  } catch (error) {
    console.error(`${getErrorMessage(error)}\n\n${help}`);
    return process.exit(2);
  }
}
