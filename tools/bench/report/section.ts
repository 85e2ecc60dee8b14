/** Measures one section in a process of its own, and sends the rows to `main.ts`. Arguments: NAME PLAN_AS_JSON */

import type { Plan, Row } from "../support/results.js";

// This process has its own process group, which includes all servers that the section starts.
process.on("disconnect", () => process.kill(-process.pid, "SIGKILL"));

const [name, plan] = process.argv.slice(2);
const { measure } = (await import(`../sections/${name}.js`)) as {
  measure: (plan: Plan) => Promise<Row[]>;
};
process.send!(await measure(JSON.parse(plan!) as Plan));
