/** The version in package.json, which a bundled application can't read. A test keeps the two equal. */
export function packageVersion(): string {
  return "0.5.0";
}
