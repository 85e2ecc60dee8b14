// Usage: embedded.mjs DATA_DIR PORT ADMIN_PORT

import { checkFeatures } from "./features.mjs";

const [dataDir, ...ports] = process.argv.slice(2);
void checkFeatures(dataDir, ...ports.map(Number)).then((results) =>
  console.log(JSON.stringify(results)),
);
