import type { Mutant } from "./mutant.js";

const permissionsFile = "kvserver/access/permissions.ts";
const clients = "kvserver/access/clients.ts";
const passwords = "kvserver/access/passwords.ts";
const layer = "access";

/** Authentication and authorization. */
export const accessMutants: readonly Mutant[] = [
  {
    name: "untrusted certificate",
    breaks: "a certificate that no trusted CA has signed authenticates a user",
    layer,
    file: clients,
    from: "if (identity === undefined || !identity.authorized) return false;",
    to: "if (identity === undefined) return false;",
  },
  {
    name: "login survives a password change",
    breaks: "an authenticated client keeps its permissions after the password has changed",
    layer,
    file: clients,
    from: "equalBytes(secret.id, id)) === true ?",
    to: "secret.id.length > 0) === true ?",
  },
  {
    name: "else branch not authorized",
    breaks: "permissions are not checked in the `otherwise` branch of a transaction",
    layer,
    file: permissionsFile,
    from: "checkOperations(otherwise, user, state)",
    to: "null",
  },
  {
    name: "compare without read permission",
    breaks: "a client can infer the value of any key through comparisons",
    layer,
    file: permissionsFile,
    from: "checkReads(compares, user) ??",
    to: "",
  },
  {
    name: "delete without read permission",
    breaks: "a write-only client can enumerate keys by deleting them",
    layer,
    file: permissionsFile,
    from: 'checkRangeAccess("write", operation, user) ?? checkRangeAccess("read", operation, user)',
    to: 'checkRangeAccess("write", operation, user)',
  },
  {
    name: "lease revocation not authorized",
    breaks: "a client can revoke a lease and thereby delete keys that it cannot write",
    layer,
    file: permissionsFile,
    from: "if (!user[permission].includes({ key, end: noBytes }))",
    to: "if (key.length < 0)",
  },
  {
    name: "range allowed by its first key",
    breaks: "only the start key of a range is checked against the client's permissions",
    layer,
    file: "kvserver/access/keyRanges.ts",
    from: "return compareEnds(range.end, around.end) <= 0;",
    to: "return isBeforeEnd(range.key, around);",
  },
  {
    name: "watch outlives its permission",
    breaks: "a watch continues after its user's read permission is revoked",
    layer,
    file: "kvserver/watch/watchHub.ts",
    from: "if (rejection !== null) watcher.fail(rejection.status, rejection.text);",
    to: "void rejection;",
  },
  {
    name: "new leader authorizes with stale state",
    breaks: "a new leader authorizes its first requests against a stale or empty user table",
    layer,
    file: "kvserver/service/newLeader.ts",
    from: "return this.#state.lastApplied >= this.#index;",
    to: "return this.#index >= 0;",
  },
  {
    name: "any password after the first",
    breaks: "after a user's first login, any password is accepted",
    layer,
    file: passwords,
    from: "JSON.stringify([user, password])",
    to: "user",
  },
  {
    name: "deposed leader forwards a write",
    breaks:
      "an etcd write that was authorized against stale permissions is forwarded to the new leader",
    layer,
    file: "kvserver/etcd/etcdWrite.ts",
    from: "this.#term === 0 || (node",
    to: "this.#term >= 0 || (node",
  },
  {
    name: "login cache before the throttle",
    breaks: "a host with a full login queue gets an immediate verdict on each guess",
    layer,
    file: passwords,
    from: 'if (!this.#hasCapacity(host)) throw tooMany("logins");',
    to: "",
    also: [
      {
        file: passwords,
        from: "const pending = queue.get(cacheKey);",
        to: `if (!this.#hasCapacity(host) && this.#cachedLogins.has(cacheKey)) return Promise.resolve(true);
          if (!this.#hasCapacity(host)) throw tooMany("logins");
          const pending = queue.get(cacheKey);`,
      },
    ],
  },
  {
    name: "login overtakes earlier guesses",
    breaks: "response time reveals a cached password before earlier guesses are hashed",
    layer,
    file: passwords,
    from: "if (queue.size === 0 && this.#cachedLogins",
    to: "if (this.#cachedLogins",
  },
  {
    name: "login flood locks out known hosts",
    breaks: "guesses from many addresses block clients that have logged in before",
    layer,
    file: passwords,
    from: "|| this.#knownHosts.has(host)",
    to: "",
  },
  {
    name: "login throttled without audit",
    breaks: "guesses that the throttle rejects are missing from the audit log",
    layer,
    file: "kvserver/access/accessControl.ts",
    from: 'audit.denied("throttled", event, getErrorMessage(error));',
    to: "",
  },
  {
    name: "login failures never summarized",
    breaks: "the last failed logins of a burst are missing from the audit log",
    layer,
    file: "kvserver/access/audit.ts",
    from: "() => this.flush()",
    to: "() => {}",
  },
  {
    name: "TLS client becomes v1User",
    breaks: "a protocol v1 client gets the permissions of `v1User` over TLS, without a certificate",
    layer,
    file: clients,
    from: "origin.protocolVersion === 1 && origin.encrypted !== true",
    to: "origin.protocolVersion === 1",
  },
  {
    name: "TLS client anonymous by default",
    breaks: "a TLS client without a certificate has full access without `allowAnonymous`",
    layer,
    file: clients,
    from: "|| options.allowAnonymous",
    to: "|| true",
  },
];
