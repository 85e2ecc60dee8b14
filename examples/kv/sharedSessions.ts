import { createServer, type Server } from "node:http";
import session from "express-session";
import type { Clerk } from "mprpc-raft/clerk";
import { ClerkStore } from "mprpc-raft/express-session";

declare module "express-session" {
  interface SessionData {
    visits?: number;
  }
}

/**
 * A web server that counts visits per browser. Any number of instances can run behind a load balancer: they share all
 * sessions, and sessions survive a server restart.
 *
 *     webServer(clerk, process.env.SESSION_SECRET).listen(8080);
 *
 * With Express, pass `sessions` to `app.use`.
 */
export function webServer(clerk: Clerk, secret: string): Server {
  const sessions = session({
    store: new ClerkStore(clerk),
    secret,
    resave: false,
    saveUninitialized: false,
    cookie: { maxAge: 60 * 60 * 1000 },
  });
  return createServer((request, response) => {
    const respond = (error?: unknown): void => {
      if (error !== undefined) response.writeHead(503).end("session store unavailable\n");
      else {
        const { session: own } = request as unknown as { session: session.SessionData };
        own.visits = (own.visits ?? 0) + 1;
        response.end(`visit ${own.visits}\n`);
      }
    };
    // The middleware works with plain Node.js request and response objects.
    sessions(request as never, response as never, respond);
  });
}
