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

/** The Swedish locale writes dates in the order of ISO 8601. */
const isoDate = new Intl.DateTimeFormat("sv");
const zoneName = new Intl.DateTimeFormat("en", { timeZoneName: "short" });

function timeOfDay(atMs: number): string {
  return new Date(atMs).toTimeString().slice(0, "HH:MM:SS".length);
}

/** Formats a local time, with its date unless that is today. */
export function clockTime(atMs: number): string {
  const date = isoDate.format(atMs);
  return date === isoDate.format(Date.now()) ? timeOfDay(atMs) : `${date} ${timeOfDay(atMs)}`;
}

/** Formats a local time in full: "2030-03-01 12:00:00 GMT+1". */
export function exactTime(atMs: number): string {
  const zone = zoneName.formatToParts(atMs).find(({ type }) => type === "timeZoneName")!;
  return `${isoDate.format(atMs)} ${timeOfDay(atMs)} ${zone.value}`;
}
