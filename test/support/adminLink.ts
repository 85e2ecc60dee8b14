import { command } from "../../cli/admin.js";
import { outputOf, runInTerminal } from "./terminal.js";

/** Runs `admin link` for the node without a secret that `file` names, and whose admin port is at `url`. */
export async function getAdminLink(file: string, url: string): Promise<string> {
  return (await outputOf(runInTerminal(command, ["link", url, "-f", file]))).trim();
}

/** Returns the header with which the admin UI sends a link's token. */
export function toAuthorization(link: string): { authorization: string } {
  return { authorization: `Bearer ${new URL(link).hash.replace("#token=", "")}` };
}
