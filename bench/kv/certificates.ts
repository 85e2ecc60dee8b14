import path from "node:path";
import { Authority, type Issued } from "../../cli/cert/authority.js";
import { writeIdentity } from "../../cli/cert/identityFolder.js";

/** Makes a folder with a certificate for each server, in `node<i>`, and one for clients, in `client`. */
export async function issueCertificates(
  folder: string,
  servers: number,
  issue: (authority: Authority, server: number) => Promise<Issued>,
): Promise<void> {
  const authority = await Authority.create();
  const write = (name: string, issued: Issued): Promise<void> =>
    writeIdentity(path.join(folder, name), authority.ca, issued);
  for (let id = 0; id < servers; id++) await write(`node${id}`, await issue(authority, id));
  await write("client", await authority.issueClient("client"));
}

/** This one process can't finish more TLS handshakes before a server ends them. */
const maxHandshakes = 50;

/** Opens connections with TLS a few at a time, and others all at once. */
export async function openAll<T>(
  count: number,
  tls: boolean,
  open: () => Promise<T>,
): Promise<T[]> {
  const opened: T[] = [];
  while (opened.length < count) {
    const more = Math.min(count - opened.length, tls ? maxHandshakes : Infinity);
    opened.push(...(await Promise.all(Array.from({ length: more }, open))));
  }
  return opened;
}
