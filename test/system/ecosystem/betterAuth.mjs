// Runs two instances of Better Auth on the storage from docs/guides/adapters.md.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { betterAuth } from "better-auth";
import { memoryAdapter } from "better-auth/adapters/memory";
import { startTestCluster } from "mprpc-raft/testing";
import { clerkStorage } from "./storage.js";

const cluster = await startTestCluster();
const baseURL = "http://localhost";
const secret = randomBytes(32).toString("hex");
const tables = { user: [], account: [] };
const hourSeconds = 3_600;
let resetToken;
const [first, second] = [cluster.clerk(), cluster.clerk()].map((clerk) =>
  betterAuth({
    baseURL,
    secret,
    database: memoryAdapter(tables),
    secondaryStorage: clerkStorage(clerk.namespace("auth/")),
    emailAndPassword: {
      enabled: true,
      sendResetPassword: async ({ token }) => void (resetToken = token),
    },
    rateLimit: { enabled: true, window: hourSeconds, max: 3 },
  }),
);
const race = (call) => Promise.allSettled([first, second, first, second, first].map(call));

// A session is valid at the other instance and after a failover, until the user signs out.
const user = { name: "Ada", email: "ada@example.com", password: "first password" };
const response = await first.api.signUpEmail({ body: user, asResponse: true });
const headers = new Headers({ cookie: response.headers.getSetCookie()[0].split(";")[0] });
await cluster.crash(await cluster.leader());
assert.equal((await second.api.getSession({ headers })).user.name, "Ada");
await second.api.signOut({ headers });
assert.equal(await first.api.getSession({ headers }), null);

// A token works once.
await first.api.requestPasswordReset({ body: { email: user.email } });
const body = { token: resetToken, newPassword: "second password" };
const resets = await race(({ api }) => api.resetPassword({ body }));
assert.equal(resets.filter(({ status }) => status === "fulfilled").length, 1);

// The instances enforce one limit in each window.
const visitor = { headers: { "x-forwarded-for": "192.0.2.1" } };
for (const allowed of [3, 0, 3]) {
  const replies = await race(({ handler }) =>
    handler(new Request(`${baseURL}/api/auth/ok`, visitor)),
  );
  assert.equal(replies.filter(({ value }) => value.ok).length, allowed);
  await cluster.advanceTime(0.6 * hourSeconds * 1_000);
}

// A session lasts a week, and leaves nothing behind.
await first.api.signInEmail({ body: { email: user.email, password: body.newPassword } });
for (const isEmpty of [false, true]) {
  await cluster.advanceTime(4 * 24 * hourSeconds * 1_000);
  assert.equal((await cluster.clerk().count()) === 0, isEmpty);
}
await cluster.close();
