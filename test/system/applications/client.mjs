// Usage: client.mjs ADDRESS

import { Clerk } from "mprpc-raft/clerk";

async function main() {
  const clerk = new Clerk(process.argv[2]);
  await clerk.put("greeting", "hello");
  console.log(await clerk.get("greeting"));
  await clerk.close();
}

void main();
