/** Formats numbers and times for display. Null means unknown. */
const unknown = "–";
const grouped = new Intl.NumberFormat("en");

export function count(value: number | null): string {
  return value === null ? unknown : grouped.format(Math.round(value));
}

/** Formats a count with a singular or plural noun: "1 key", "12 keys". */
export function counted(value: number, one: string, many = `${one}s`): string {
  return `${count(value)} ${value === 1 ? one : many}`;
}

export function bytes(value: number | null): string {
  if (value === null) return unknown;
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  const unit = value < 1 ? 0 : Math.min(units.length - 1, Math.floor(Math.log2(value) / 10));
  const scaled = value / 1024 ** unit;
  return `${scaled.toFixed(unit === 0 || scaled >= 100 ? 0 : 1)} ${units[unit]}`;
}

/** Formats a latency with two or three digits: "0.42 ms", "38 ms", "1.2 s". 0 means no measurement. */
export function latency(ms: number | null): string {
  if (ms === null || ms === 0) return unknown;
  if (ms >= 1000) return `${(ms / 1000).toFixed(1)} s`;
  if (ms >= 9.95) return `${ms.toFixed(0)} ms`;
  return `${ms.toFixed(ms >= 0.995 ? 1 : 2)} ms`;
}

const units: readonly (readonly [name: string, ms: number])[] = [
  ["year", 365 * 86_400_000],
  ["day", 86_400_000],
  ["hour", 3_600_000],
  ["min", 60_000],
  ["s", 1000],
];

/** Formats a duration in its largest unit: "42 s", "3 min", "12 days". */
export function span(ms: number): string {
  const [name, size] = units.find(([, unitMs]) => ms >= unitMs) ?? units.at(-1)!;
  const value = Math.max(0, Math.floor(ms / size));
  const hasPlural = name !== "min" && name !== "s";
  return `${value} ${name}${hasPlural && value !== 1 ? "s" : ""}`;
}

export function clockTime(atMs: number): string {
  return new Date(atMs).toTimeString().slice(0, "HH:MM:SS".length);
}
