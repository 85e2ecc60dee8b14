import type { AddressInfo } from "node:net";
import { createStateServer } from "./stateServer.js";

const server = createStateServer();
server.listen(0, "127.0.0.1", () => {
  console.log(`http://127.0.0.1:${(server.address() as AddressInfo).port}/`);
});
