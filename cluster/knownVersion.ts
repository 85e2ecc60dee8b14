/** The highest cluster version that this binary supports. See docs/upgrading.md for when to increase it. */
export const knownVersion: number = 3;
