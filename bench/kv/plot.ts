import type { Cell } from "./cell.js";
import type { WorkloadKind } from "./plan.js";

const panel = { width: 400, height: 300, left: 56, right: 76, top: 44, bottom: 44 };
const colours = ["#0b6e4f", "#c1121f", "#6b7280", "#8a5a00"];
const titles: Readonly<Record<WorkloadKind, string>> = {
  put: "Writes per second",
  get: "Linearizable reads per second",
};

/** Returns the powers of ten that span `values`. */
function powersAround(values: readonly number[]): number[] {
  const least = Math.floor(Math.log10(Math.min(...values)));
  const most = Math.ceil(Math.log10(Math.max(...values)));
  return Array.from({ length: most - least + 1 }, (_, i) => 10 ** (least + i));
}

function label(value: number): string {
  if (value >= 1e6) return `${value / 1e6}M`;
  return value >= 1000 ? `${value / 1000}k` : `${value}`;
}

/** Plots one workload, with one line of throughput against load per target. */
function drawPanel(work: WorkloadKind, cells: readonly Cell[], ticks: readonly number[]): string[] {
  const { width, height, left, right, top, bottom } = panel;
  const loads = [...new Set(cells.map((cell) => cell.load))].toSorted((a, b) => a - b);
  const x = (load: number): string =>
    (left + (loads.indexOf(load) * (width - left - right)) / Math.max(1, loads.length - 1)).toFixed(
      1,
    );
  const span = Math.log(ticks.at(-1)! / ticks[0]!);
  const y = (value: number): number =>
    height - bottom - (Math.log(value / ticks[0]!) / span) * (height - top - bottom);
  const parts = [
    `<text x="${left}" y="24" font-size="14" font-weight="bold">${titles[work]}</text>`,
    `<text x="${(left + width - right) / 2}" y="${height - 8}" text-anchor="middle">calls in flight</text>`,
  ];
  for (const tick of ticks)
    parts.push(
      `<path d="M${left} ${y(tick).toFixed(1)}H${width - right}" stroke="#ddd"/>`,
      `<text x="${left - 6}" y="${(y(tick) + 4).toFixed(1)}" text-anchor="end">${label(tick)}</text>`,
    );
  for (const load of loads)
    parts.push(
      `<text x="${x(load)}" y="${height - bottom + 16}" text-anchor="middle">${load}</text>`,
    );
  for (const [i, target] of [...new Set(cells.map((cell) => cell.target))].entries()) {
    const colour = colours[i % colours.length]!;
    const points = cells.filter((cell) => cell.target === target);
    const line = points.map((cell) => `${x(cell.load)},${y(cell.opsPerSecond).toFixed(1)}`);
    const end = y(points.at(-1)!.opsPerSecond) + 4;
    parts.push(
      `<polyline points="${line.join(" ")}" fill="none" stroke="${colour}" stroke-width="2.5"/>`,
      `<text x="${width - right + 6}" y="${end.toFixed(1)}" fill="${colour}">${target}</text>`,
    );
  }
  return parts;
}

/** Plots throughput against load, with a shared logarithmic scale for all workloads. */
export function plot(all: readonly Cell[]): string {
  const cells = all.filter((cell) => cell.opsPerSecond > 0);
  const workloads = [...new Set(cells.map((cell) => cell.work))];
  const ticks = powersAround(cells.map((cell) => cell.opsPerSecond));
  const width = panel.width * workloads.length;
  const panels = workloads.map((work, i) => {
    const own = cells.filter((cell) => cell.work === work);
    return `<g transform="translate(${i * panel.width} 0)">\n${drawPanel(work, own, ticks).join("\n")}\n</g>`;
  });
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 ${width} ${panel.height}" font-family="sans-serif" font-size="12">`,
    `<rect width="${width}" height="${panel.height}" fill="white"/>`,
    ...panels,
    "</svg>\n",
  ].join("\n");
}
