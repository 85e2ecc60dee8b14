/** The process that measures one group for one checkout. Arguments: GROUP CHECKOUT SCALE TEXT */

import type { CallRow, Group } from "./group.js";

const [group, checkout, scale, text] = process.argv.slice(2) as [string, string, string, string];
const { measure } = (await import(`./${group}.js`)) as { measure: Group };
const isSelected = (name: string): boolean => name.includes(text);
const rows: CallRow[] = [];
for await (const row of measure({ checkout, scale: Number(scale), isSelected })) rows.push(row);
process.send!(rows, () => process.exit());
