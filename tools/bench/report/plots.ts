/** Charts as SVG. Each has its own background, so that it is legible even if a page's theme is not the browser's. */

import { formatFigure, formatRatio } from "../support/results.js";

const width = 800;
const rowHeight = 24;
const barHeight = 14;

const style = `<style>
svg { font: 13px system-ui, sans-serif }
.back { fill: #fff } text { fill: #1f2328 } .title { font-weight: 600 } .note { fill: #59636e }
.ours { fill: #2f7fd8 } .other { fill: #9aa4af } .behind { fill: #d9730d }
.grid { stroke: #e1e5ea } .mark { stroke: #1f2328 }
@media (prefers-color-scheme: dark) {
.back { fill: #161b22 } text { fill: #e6edf3 } .note { fill: #9aa4af }
.other { fill: #6e7783 } .grid { stroke: #30363d } .mark { stroke: #e6edf3 }
}
</style>`;

function drawText(x: number, y: number, text: string, anchor = "start", kind = ""): string {
  const className = kind === "" ? "" : ` class="${kind}"`;
  return `<text x="${x.toFixed(1)}" y="${y + 4}" text-anchor="${anchor}"${className}>${text}</text>`;
}

function drawBar(from: number, to: number, y: number, kind: string): string {
  const size = `width="${Math.max(1, Math.abs(to - from)).toFixed(1)}" height="${barHeight}"`;
  return `<rect x="${Math.min(from, to).toFixed(1)}" y="${y - barHeight / 2}" ${size} class="${kind}"/>`;
}

function drawFrame(title: string, note: string, height: number, parts: readonly string[]): string {
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" width="${width}" height="${height}" viewBox="0 0 ${width} ${height}" role="img">`,
    `<title>${title}</title>`,
    style,
    `<rect width="${width}" height="${height}" rx="6" class="back"/>`,
    drawText(16, 22, title, "start", "title"),
    drawText(16, 42, note, "start", "note"),
    ...parts,
    "</svg>\n",
  ].join("\n");
}

export interface Ratio {
  readonly name: string;
  readonly ratio: number;
  /** The lowest and the highest ratio of a single round. */
  readonly min: number;
  readonly max: number;
}

/** The axis is logarithmic, so that a loss and a gain by the same factor have bars of the same length. */
export function plotRatios(title: string, note: string, ratios: readonly Ratio[]): string {
  const [left, right, top] = [270, width - 80, 74];
  const bottom = top + (ratios.length - 0.5) * rowHeight;
  const low = Math.floor(Math.log2(Math.min(0.5, ...ratios.map(({ min }) => min))));
  const high = Math.ceil(Math.log2(Math.max(2, ...ratios.map(({ max }) => max))));
  const toX = (ratio: number): number =>
    Math.round(left + ((Math.log2(ratio) - low) / (high - low)) * (right - left));
  const parts: string[] = [];
  for (let tick = 2 ** low; tick <= 2 ** high; tick *= 2)
    parts.push(
      `<path d="M${toX(tick)} ${top - rowHeight / 2}V${bottom}" class="${tick === 1 ? "mark" : "grid"}"/>`,
      drawText(toX(tick), bottom + 14, tick === 1 ? "equal" : `${tick}×`, "middle", "note"),
    );
  for (const [i, { name, ratio, min, max }] of ratios.entries()) {
    const y = top + i * rowHeight;
    parts.push(
      drawText(left - 12, y, name, "end"),
      drawBar(toX(1), toX(ratio), y, ratio < 1 ? "behind" : "ours"),
      drawText(width - 16, y, formatRatio(ratio), "end"),
    );
    if (min < max)
      parts.push(
        `<path d="M${toX(min)} ${y - 3}v6m0 -3H${toX(max)}m0 -3v6" fill="none" class="mark"/>`,
      );
  }
  return drawFrame(title, note, bottom + 34, parts);
}

export interface Panel {
  readonly name: string;
  readonly bars: readonly (readonly [name: string, value: number])[];
}

/** Fills two columns from top to bottom. Each panel has its own linear scale. */
export function plotPanels(title: string, panels: readonly Panel[]): string {
  const [top, labelWidth, maxBarWidth] = [76, 136, 180];
  const perColumn = Math.ceil(panels.length / 2);
  const panelHeight = (panels[0]!.bars.length + 1.5) * rowHeight;
  const parts = panels.flatMap(({ name, bars }, i) => {
    const left = Math.floor(i / perColumn) * (width / 2) + labelWidth;
    const panelTop = top + (i % perColumn) * panelHeight;
    const max = Math.max(...bars.map(([, value]) => value));
    const drawn = bars.flatMap(([label, value], row) => {
      const y = panelTop + (row + 1) * rowHeight;
      const end = left + (value / max) * maxBarWidth;
      return [
        drawText(left - 8, y, label, "end"),
        drawBar(left, end, y, label.startsWith("mprpc") ? "ours" : "other"),
        drawText(end + 6, y, formatFigure(value)),
      ];
    });
    return [drawText(left, panelTop, name, "start", "title"), ...drawn];
  });
  const note = "Longer is better. Each panel has its own scale.";
  return drawFrame(title, note, top + perColumn * panelHeight - 10, parts);
}

export interface Series {
  readonly name: string;
  /** Each line has samples at equal intervals, the last of them at the end of the time axis. */
  readonly lines: readonly (readonly number[])[];
}

const lineColors = ["#2f7fd8", "#d9730d", "#2da44e"];

/** Fills two columns with line charts, whose scales start at zero. */
export function plotSeries(
  title: string,
  note: string,
  minutes: number,
  series: readonly Series[],
): string {
  const [top, margin, chartWidth, chartHeight, panelHeight] = [76, 56, 310, 130, 200];
  const parts = series.flatMap(({ name, lines }, i) => {
    const left = (i % 2) * (width / 2) + margin;
    const panelTop = top + Math.floor(i / 2) * panelHeight;
    const bottom = panelTop + 20 + chartHeight;
    const peak = Math.max(...lines.flat());
    const unit = 10 ** Math.floor(Math.log10(peak));
    const max = Math.ceil(peak / unit) * unit;
    const axes = [0, 0.5, 1].flatMap((share) => [
      `<path d="M${left} ${bottom - share * chartHeight}h${chartWidth}" class="grid"/>`,
      drawText(left - 8, bottom - share * chartHeight, `${share * max}`, "end", "note"),
      drawText(left + share * chartWidth, bottom + 14, `${share * minutes} min`, "middle", "note"),
    ]);
    const drawn = lines.map((line, n) => {
      const points = line.flatMap((value, at) => [
        left + ((at + 1) / line.length) * chartWidth,
        bottom - (value / max) * chartHeight,
      ]);
      return `<polyline points="${points.map((it) => it.toFixed(1)).join(" ")}" fill="none" stroke="${lineColors[n]}"/>`;
    });
    return [drawText(left, panelTop, name, "start", "title"), ...axes, ...drawn];
  });
  return drawFrame(title, note, top + Math.ceil(series.length / 2) * panelHeight - 10, parts);
}

/** A named part of a time axis, in seconds. */
export interface Span {
  readonly name: string;
  readonly from: number;
  readonly to: number;
}

/** Stacks logarithmic bar charts with one value per second, and shades the spans across all of them. */
export function plotTimeline(
  title: string,
  note: string,
  panels: readonly { readonly name: string; readonly values: readonly number[] }[],
  spans: readonly Span[],
): string {
  const [left, right, top, decadeHeight] = [68, width - 36, 132, 28];
  const seconds = panels[0]!.values.length;
  const toX = (second: number): number => left + (second / seconds) * (right - left);
  const drawBox = (from: number, to: number, y: number, height: number): string =>
    `M${toX(from).toFixed(1)} ${y}v-${height.toFixed(1)}H${toX(to).toFixed(1)}V${y}z`;
  // The scale starts below 1, so that a value of 1 is visible.
  const toHeight = (value: number): number =>
    Math.max(0, (Math.log10(value) + 0.25) * decadeHeight);

  const parts: string[] = [];
  let bottom = top;
  for (const { name, values } of panels) {
    const max = 10 ** Math.ceil(Math.log10(Math.max(10, ...values)));
    parts.push(drawText(left, bottom + 20, name, "start", "title"));
    bottom += 36 + toHeight(max);
    for (let tick = 1; tick <= max; tick *= 10)
      parts.push(
        `<path d="M${left} ${bottom - toHeight(tick)}H${right}" class="grid"/>`,
        drawText(left - 8, bottom - toHeight(tick), tick.toLocaleString("en"), "end", "note"),
      );
    const bars = values.map((value, at) =>
      value > 0 ? drawBox(at, at + 1, bottom, toHeight(value)) : "",
    );
    parts.push(`<path d="${bars.join("")}" class="ours"/>`);
  }
  for (let minute = 0; minute <= seconds / 60; minute++)
    parts.push(drawText(toX(60 * minute), bottom + 14, `${minute} min`, "middle", "note"));

  const shades = spans.flatMap(({ name, from, to }) => [
    `<path d="${drawBox(from, Math.max(to, from + 1), bottom, bottom - top)}" class="behind" opacity="0.25"/>`,
    `<g transform="translate(${toX(from).toFixed(1)} ${top - 6}) rotate(-50)">${drawText(0, 0, name)}</g>`,
  ]);
  return drawFrame(title, note, bottom + 34, [...shades, ...parts]);
}
