import { onTestFinished } from "vitest";

/** Counts key comparisons until the end of the test, to detect quadratic behavior. Returns a getter for the count. */
export function countCompares(): () => number {
  const { compare } = Buffer;
  let count = 0;
  Buffer.compare = (a, b) => {
    count++;
    return compare(a, b);
  };
  onTestFinished(() => void (Buffer.compare = compare));
  return () => count;
}
