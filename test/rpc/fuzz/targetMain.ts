/** Entry point of the `ForkedTarget` child process. */

import { LocalTarget, type TargetCommand } from "./target.js";

const target = await LocalTarget.start();
process.on("disconnect", () => process.exit());
process.on("message", (order: TargetCommand) => {
  const response = order === "state" ? target.state() : target.release();
  void response.then((state) => process.send!(state ?? null));
});
process.send!(target.port);
