// Preloaded into the tools, because Next.js has no setting that turns off its check for a new version.
const { fetch } = globalThis;
globalThis.fetch = async (input, init) => {
  const { hostname } = new URL(input.url ?? input);
  if (!["127.0.0.1", "localhost", ""].includes(hostname))
    throw new Error(`blocked a request to ${hostname}`);
  return fetch(input, init);
};
