/** Returns the first number in [low, high) that passes `test`, or `high`. All later ones must pass it too. */
export function findFirst(low: number, high: number, test: (at: number) => boolean): number {
  while (low < high) {
    const middle = Math.floor((low + high) / 2);
    if (test(middle)) high = middle;
    else low = middle + 1;
  }
  return low;
}
