import { expect, test } from "vitest";
import { addTunnels } from "../../cli/adminTunnels.js";

test("a loopback link to another machine gets a tunnel with a port of its own", async () => {
  const links = await addTunnels([
    { host: "192.0.2.101", url: new URL("http://127.0.0.1:7200/#token=a") },
    { host: "localhost", url: new URL("http://127.0.0.1:7200/#token=b") },
    { host: "2001:db8::1", url: new URL("http://[::1]:7200/#token=c") },
    { host: "192.0.2.102", url: new URL("http://127.0.0.1:8000/#token=d") },
    { host: "192.0.2.103", url: new URL("http://192.0.2.103:9000/") },
  ]);
  expect(links.map(({ url, tunnel }) => [url.href, tunnel])).toEqual([
    ["http://127.0.0.1:7201/#token=a", "ssh -L 7201:127.0.0.1:7200 192.0.2.101"],
    ["http://127.0.0.1:7200/#token=b", undefined],
    ["http://127.0.0.1:7202/#token=c", "ssh -L '7202:[::1]:7200' 2001:db8::1"],
    ["http://127.0.0.1:8000/#token=d", "ssh -L 8000:127.0.0.1:8000 192.0.2.102"],
    ["http://192.0.2.103:9000/", undefined],
  ]);
});
