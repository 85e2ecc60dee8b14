import type { Browser, BrowserContextOptions } from "playwright-core";
import { afterAll, afterEach, beforeAll } from "vitest";
import { listenOnLoopback } from "../../support/listen.js";
import { openPage, startBrowser } from "./browser.js";
import { createStateServer } from "./stateServer.js";

/** Serves the recorded states to a browser for the tests of the enclosing suite, and closes each test's pages. */
export function useRecordedUi() {
  const server = createStateServer();
  let browser: Browser;
  let origin: string;

  beforeAll(async () => {
    origin = `http://127.0.0.1:${await listenOnLoopback(server)}`;
    browser = await startBrowser();
  });

  afterEach(async () => {
    await Promise.all(browser.contexts().map((context) => context.close()));
  });

  afterAll(async () => {
    await browser?.close();
    server.close().closeAllConnections();
  });

  return {
    server,
    /** The pages also resolve the paths that `page.goto` is given against the server. */
    open: (path: string, options: BrowserContextOptions = {}) =>
      openPage(browser, path, { baseURL: origin, ...options }),
  };
}
