export function formatDuration(ms: number): string {
  const units = [
    ["days", 86_400_000],
    ["h", 3_600_000],
    ["min", 60_000],
  ] as const;
  const [unit, unitMs] = units.find(([, size]) => ms >= 1.5 * size) ?? ["s", 1_000];
  return `${(ms / unitMs).toFixed(1)} ${unit}`;
}
