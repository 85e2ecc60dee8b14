import path from "node:path";
import { CertificateAuthority, type Issued } from "../../cli/cert/certificateAuthority.js";
import { writeIdentity } from "../../cli/cert/identityDirectory.js";

/** Creates a directory with a certificate per server, in `node<i>`, and a client certificate, in `client`. */
export async function issueCertificates(
  folder: string,
  servers: number,
  issue: (testCa: CertificateAuthority, server: number) => Promise<Issued>,
): Promise<void> {
  const testCa = await CertificateAuthority.create();
  const write = (name: string, issued: Issued): Promise<void> =>
    writeIdentity(path.join(folder, name), testCa.ca, issued);
  for (let id = 0; id < servers; id++) await write(`node${id}`, await issue(testCa, id));
  await write("client", await testCa.issueClient("client"));
}

/** Limit on concurrent TLS handshakes, to stay within the server's handshake timeout. */
const maxHandshakes = 50;

/** Opens connections concurrently; with TLS, in batches of `maxHandshakes`. */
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
