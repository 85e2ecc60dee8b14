import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { packOutcome, type PackedOutcome } from "../../../kvserver/state/packedOutcome.js";
import { Sessions, type SessionLimits } from "../../../kvserver/state/sessions.js";
import type { SessionRecord } from "../../../kvserver/state/sessionTable.js";
import { Outcome } from "../../../proto/keyValue.js";
import { getSampleSize } from "../../support/thorough.js";

const limits: SessionLimits = {
  maxSessions: 3,
  maxSessionIdleMs: 1000,
  maxSessionWindow: 8,
  maxSessionOutcomes: 1000,
  maxSessionDropsPerCommand: 2,
  maxClientIdBytes: 4,
};

const client = (name: string): Uint8Array => new TextEncoder().encode(name);
const a = client("a");
const b = client("b");
const c = client("c");

const expired = packOutcome(Outcome.sessionExpired, 0);
/** The outcome returned for a request that the client has already acknowledged. */
const finished = packOutcome(Outcome.ok, 0);
const ok = packOutcome(Outcome.ok, 1);

const falseAt = (revision: number): PackedOutcome => packOutcome(Outcome.comparedFalse, revision);

/** Admits a request and records `outcome` if it must be executed. */
function request(
  sessions: Sessions,
  clientId: Uint8Array,
  id: number,
  first: number,
  outcome = ok,
): PackedOutcome | null {
  const known = sessions.admit(clientId, id, first);
  if (known === null) sessions.record(outcome);
  return known;
}

function opened(...clients: Uint8Array[]): Sessions {
  const sessions = new Sessions(limits);
  for (const id of clients) sessions.open(id);
  return sessions;
}

function names(sessions: Sessions): string[] {
  return [...sessions.snapshot()].map(({ clientId }) => Buffer.from(clientId).toString());
}

describe("an explicit session", () => {
  test("executes each id once, with gaps, and records its outcome", () => {
    const sessions = opened(a);
    for (const id of [1, 2, 3, 4, 6])
      expect(request(sessions, a, id, 1, falseAt(10 * id))).toBeNull();
    for (const id of [6, 1, 2, 3, 4]) expect(request(sessions, a, id, 1)).toBe(falseAt(10 * id));
    expect(request(sessions, a, 7, 1)).toBeNull();
    expect(request(sessions, a, 7, 1)).toBe(ok);
  });

  test("rejects a delayed request 5 after request 6", () => {
    const sessions = opened(a);
    expect(request(sessions, a, 6, 5)).toBeNull();
    expect(request(sessions, a, 5, 5)).toBe(expired);
    expect(request(sessions, a, 6, 5)).toBe(ok);
  });

  test("treats ids below firstUnfinished as finished", () => {
    const sessions = opened(a);
    expect(request(sessions, a, 1, 1)).toBeNull();
    expect(request(sessions, a, 7, 7)).toBeNull();
    expect(request(sessions, a, 3, 1)).toBe(finished);
    expect(request(sessions, a, 6, 2)).toBe(finished);
    expect([...sessions.snapshot()]).toMatchObject([{ floor: 7, outcomes: [ok] }]);
  });

  test("rejects ids beyond its window without recording them", () => {
    const sessions = opened(a);
    expect(request(sessions, a, 9, 1)).toBe(expired);
    expect(request(sessions, a, 8, 1)).toBeNull();
    expect(request(sessions, a, 9, 2)).toBeNull();
    expect(request(sessions, a, 2 ** 52, 2)).toBe(expired);
    expect(request(sessions, a, 2 ** 52, 2 ** 52)).toBeNull();
    expect(request(sessions, a, 9, 2)).toBe(finished);
  });

  test("looks up an outcome without side effects", () => {
    const sessions = opened(a);
    request(sessions, a, 2, 1, packOutcome(Outcome.valueTooLarge, 5));
    expect(sessions.lookup(a, 2, 1)).toBe(packOutcome(Outcome.valueTooLarge, 5));
    expect(sessions.lookup(a, 3, 1)).toBeNull();
    expect(request(sessions, a, 3, 1)).toBeNull();
  });

  test("must be opened first, and is kept when it is opened again", () => {
    const sessions = new Sessions(limits);
    expect(request(sessions, a, 1, 1)).toBe(expired);
    expect(sessions.size).toBe(0);
    expect(sessions.open(a)).toBe(Outcome.ok);
    expect(request(sessions, a, 1, 1)).toBeNull();
    expect(sessions.open(a)).toBe(Outcome.ok);
    expect(request(sessions, a, 1, 1)).toBe(ok);
  });

  test.each([client(""), client("12345")])("has an id of 1 to maxClientIdBytes bytes", (id) => {
    const sessions = new Sessions(limits);
    expect(sessions.open(id)).toBe(Outcome.sessionExpired);
    expect(request(sessions, id, 1, 1)).toBe(expired);
    expect(sessions.size).toBe(0);
  });
});

describe("an implicit session", () => {
  const tooLarge = packOutcome(Outcome.valueTooLarge, 1);

  test("starts with its first request and allows one request at a time", () => {
    const sessions = new Sessions(limits);
    expect(request(sessions, a, 7, 0)).toBeNull();
    expect(request(sessions, a, 7, 0)).toBe(ok);
    expect(request(sessions, a, 6, 0)).toBe(finished);
    expect(request(sessions, a, 9, 0)).toBeNull();
    expect(sessions.lookup(a, 9, 0)).toBe(ok);
    expect(sessions.lookup(a, 10, 0)).toBeNull();
    expect(sessions.lookup(a, 9, 1)).toBeNull();
  });

  test("keeps only the outcome of the last request", () => {
    const sessions = new Sessions(limits);
    request(sessions, a, -1, 0, tooLarge);
    expect(request(sessions, a, -1, 0)).toBe(tooLarge);
    request(sessions, a, 5, 0, tooLarge);
    expect(request(sessions, a, 5, 0)).toBe(tooLarge);
    expect(request(sessions, a, -1, 0)).toBe(finished);
    expect(request(sessions, a, 6, 0)).toBeNull();
    expect(request(sessions, a, 6, 0)).toBe(ok);
  });

  test("is not created for requests without a client id, which are always executed", () => {
    const sessions = new Sessions(limits);
    expect(request(sessions, client(""), 1, 0, tooLarge)).toBeNull();
    expect(request(sessions, client(""), 1, 0)).toBeNull();
    expect(sessions.size).toBe(0);
  });

  test("rejects requests that require an explicit session", () => {
    const sessions = new Sessions(limits);
    request(sessions, a, 1, 0);
    expect(request(sessions, a, 2, 1)).toBe(expired);
    expect(sessions.open(a)).toBe(Outcome.ok);
    expect(request(sessions, a, 1, 1)).toBeNull();
  });
});

describe("session limits", () => {
  test("the least recently active session is evicted for a new one", () => {
    const sessions = opened(a, b, c);
    request(sessions, a, 1, 1);
    sessions.open(client("d"));
    expect(names(sessions)).toEqual(["c", "a", "d"]);
    expect(request(sessions, b, 1, 1)).toBe(expired);
    expect(sessions.size).toBe(3);
  });

  test("a duplicate request counts as activity", () => {
    const sessions = opened(a, b);
    request(sessions, b, 1, 1);
    request(sessions, a, 1, 1);
    request(sessions, b, 1, 1);
    expect(names(sessions)).toEqual(["a", "b"]);
  });

  test("sessions expire by the log clock, which never goes back", () => {
    const sessions = opened(a);
    sessions.advanceClock(500);
    sessions.open(b);
    sessions.advanceClock(100);
    expect(sessions.logTimeMs).toBe(500);
    sessions.advanceClock(1000);
    expect(names(sessions)).toEqual(["a", "b"]);
    sessions.advanceClock(1001);
    expect(names(sessions)).toEqual(["b"]);
    request(sessions, b, 1, 1);
    sessions.advanceClock(2001);
    expect(names(sessions)).toEqual(["b"]);
    sessions.advanceClock(2002);
    expect(names(sessions)).toEqual([]);
  });

  test("one command evicts a bounded number of sessions", () => {
    const sessions = opened(a, b, c);
    sessions.advanceClock(5000);
    expect(names(sessions)).toEqual(["c"]);
    sessions.advanceClock(5001);
    expect(names(sessions)).toEqual([]);
  });

  test("handles the churn of thousands of sessions", () => {
    const many = new Sessions({ ...limits, maxSessions: 5000, maxClientIdBytes: 16 });
    for (let i = 0; i < 20_000; i++) many.open(client(`client ${i}`));
    expect(many.size).toBe(5000);
    expect(request(many, client("client 14999"), 1, 1)).toBe(expired);
    expect(request(many, client("client 15000"), 1, 1)).toBeNull();
    expect([...many.snapshot()].length).toBe(5000);
  });

  test("exceeding the outcome limit evicts the longest-idle sessions", () => {
    const sessions = new Sessions({ ...limits, maxSessionOutcomes: 10 });
    for (const id of [a, b, c]) sessions.open(id);
    request(sessions, a, 5, 1);
    request(sessions, b, 5, 1);
    sessions.dropExcess();
    expect(names(sessions)).toEqual(["c", "a", "b"]);
    request(sessions, c, 5, 1);
    sessions.dropExcess();
    expect(names(sessions)).toEqual(["b", "c"]);
    request(sessions, b, 5, 5);
    request(sessions, c, 8, 1);
    sessions.dropExcess();
    expect(names(sessions)).toEqual(["b", "c"]);
  });

  test("one command evicts a bounded number of sessions for the outcome limit", () => {
    const sessions = new Sessions({ ...limits, maxSessionOutcomes: 0 });
    for (const id of [a, b, c]) {
      sessions.open(id);
      request(sessions, id, 2, 1);
    }
    sessions.dropExcess();
    expect(names(sessions)).toEqual(["c"]);
  });
});

describe("sessions of several owners", () => {
  const [ada, eve] = [client("ada"), client("eve")];

  test.each([
    [ada, eve],
    [eve, ada],
  ])("opening sessions evicts none of an owner who has no more", (victim, attacker) => {
    const sessions = new Sessions({ ...limits, maxSessions: 4 });
    for (const id of [a, b]) sessions.open(id, victim);
    for (let i = 0; i < 10; i++) sessions.open(client(`${i}`), attacker);
    expect(names(sessions)).toEqual(["a", "b", "8", "9"]);
    sessions.open(c, client("new"));
    expect(names(sessions)).toContain("c");
  });

  test("exceeding the outcome limit evicts sessions of the owner with the most outcomes", () => {
    const sessions = new Sessions({ ...limits, maxSessionOutcomes: 8 });
    for (const [id, owner, requestId] of [
      [a, ada, 3],
      [b, eve, 5],
      [c, eve, 5],
    ] as const) {
      sessions.open(id, owner);
      sessions.admit(id, requestId, 1, owner);
      sessions.record(ok);
      sessions.dropExcess();
    }
    expect(names(sessions)).toEqual(["a", "c"]);
  });

  test("a replica that restores a snapshot at any point makes the same decisions", () => {
    const tight = { ...limits, maxSessions: 5, maxSessionOutcomes: 8 };
    const owners = fc.constantFrom(client(""), ada, eve, client("bob"));
    fc.assert(
      fc.property(fc.array(fc.tuple(action, owners), { size: "medium" }), (actions) => {
        const replicas = [new Sessions(tight), new Sessions(tight)];
        for (const [{ kind, id, first, ...on }, owner] of actions) {
          if (kind === "snapshot") replicas[1] = restored(replicas[1]!, tight);
          const clientId = client(String(on.client));
          const [original, copy] = replicas.map((sessions) => {
            if (kind === "open") sessions.open(clientId, owner);
            else if (sessions.admit(clientId, first + (id & 7), first, owner) === null)
              sessions.record(ok);
            sessions.dropExcess();
            return plain(sessions.snapshot());
          });
          expect(copy).toEqual(original);
        }
      }),
      { numRuns: getSampleSize(100) },
    );
  });
});

type Action =
  | { kind: "open"; client: number; id: number; first: number; late: boolean }
  | {
      kind: "request" | "tick" | "snapshot";
      client: number;
      id: number;
      first: number;
      late: boolean;
    };

const action: fc.Arbitrary<Action> = fc.record({
  kind: fc.constantFrom("open", "request", "request", "request", "request", "tick", "snapshot"),
  client: fc.nat(4),
  id: fc.integer({ min: -2, max: 24 }),
  first: fc.nat(12),
  late: fc.boolean(),
});

interface ModelSession {
  opened: boolean;
  first: number;
  last: number;
  results: Map<number, PackedOutcome>;
  activeMs: number;
}

/** Reference model: a map from request ID to result per client, ordered by activity. */
class Model {
  readonly sessions = new Map<string, ModelSession>();
  clockMs = 0;

  tick(): void {
    this.clockMs += 400;
    const idle = [...this.sessions].filter(
      ([, { activeMs }]) => this.clockMs - activeMs > limits.maxSessionIdleMs,
    );
    for (const [name] of idle.slice(0, limits.maxSessionDropsPerCommand))
      this.sessions.delete(name);
  }

  open(name: string): Outcome {
    const known = this.sessions.get(name);
    if (known?.opened === true) this.#touch(name, known);
    else this.#create(name, { opened: true, first: 1, last: 0, results: new Map(), activeMs: 0 });
    return Outcome.ok;
  }

  request(name: string, id: number, first: number, result: PackedOutcome): PackedOutcome | null {
    const session = this.sessions.get(name);
    if (session?.opened === true) return this.#requestOpened(name, session, id, first, result);
    if (first > 0) return expired;
    if (session !== undefined && id <= session.last) {
      this.#touch(name, session);
      return (id === session.last ? session.results.get(id) : undefined) ?? finished;
    }
    const results = new Map([[id, result]]);
    this.#create(name, { opened: false, first: 0, last: id, results, activeMs: 0 });
    return null;
  }

  #requestOpened(
    name: string,
    session: ModelSession,
    id: number,
    first: number,
    result: PackedOutcome,
  ): PackedOutcome | null {
    const floor = Math.max(first, session.first);
    if (id >= floor + limits.maxSessionWindow) return expired;
    this.#touch(name, session);
    session.first = floor;
    if (id < floor) return finished;
    const known = session.results.get(id);
    if (known !== undefined) return known;
    if (id < session.last) return expired;
    session.last = id;
    session.results.set(id, result);
    return null;
  }

  #create(name: string, session: ModelSession): void {
    const oldest = [...this.sessions.keys()][0] ?? "";
    if (!this.sessions.delete(name) && this.sessions.size === limits.maxSessions) {
      this.sessions.delete(oldest);
    }
    this.#touch(name, session);
  }

  #touch(name: string, session: ModelSession): void {
    session.activeMs = this.clockMs;
    this.sessions.delete(name);
    this.sessions.set(name, session);
  }
}

let revision = 1;

/** Applies the step to the sessions and the model, and returns both outcomes. */
function step(
  sessions: Sessions,
  model: Model,
  { kind, id, first, late, ...on }: Action,
): unknown[] {
  const name = String(on.client);
  if (kind === "tick") {
    model.tick();
    sessions.advanceClock(model.clockMs);
    return [null, null];
  }
  if (kind === "open") return [sessions.open(client(name)), model.open(name)];
  const outcome = packOutcome(late ? Outcome.valueTooLarge : Outcome.ok, ++revision);
  return [
    request(sessions, client(name), id, first, outcome),
    model.request(name, id, first, outcome),
  ];
}

const plain = (records: Iterable<SessionRecord>): unknown =>
  [...records].map((record) => ({ ...record, clientId: Buffer.from(record.clientId).toString() }));

test("matches the reference model, including after a snapshot", () => {
  fc.assert(
    fc.property(fc.array(action, { maxLength: 150 }), (actions) => {
      let sessions = new Sessions(limits);
      const model = new Model();
      for (const next of actions) {
        const [actual, expected] = step(sessions, model, next);
        expect(actual).toBe(expected);
        if (next.kind === "snapshot") sessions = restored(sessions);
        expect(names(sessions)).toEqual([...model.sessions.keys()]);
      }
    }),
    { numRuns: getSampleSize(300) },
  );
});

function restored(sessions: Sessions, withLimits = limits): Sessions {
  const copy = new Sessions(withLimits);
  copy.advanceClock(sessions.logTimeMs);
  for (const record of sessions.snapshot()) copy.restore(record);
  expect(plain(copy.snapshot())).toEqual(plain(sessions.snapshot()));
  return copy;
}

test("a snapshot is unaffected by later session changes", () => {
  fc.assert(
    fc.property(fc.array(action), fc.array(action), (before, after) => {
      const sessions = new Sessions(limits);
      const model = new Model();
      for (const next of before) step(sessions, model, next);
      const expected = plain(sessions.snapshot());
      const snapshot = sessions.snapshot();
      for (const next of after) step(sessions, model, next);
      expect(plain(snapshot)).toEqual(expected);
    }),
    { numRuns: getSampleSize(300) },
  );
});

test("lookup agrees with admit", () => {
  fc.assert(
    fc.property(fc.array(action), (actions) => {
      const sessions = new Sessions(limits);
      const model = new Model();
      for (const next of actions) {
        const before = sessions.lookup(client(String(next.client)), next.id, next.first);
        const [actual] = step(sessions, model, next);
        // lookup does not use the request's own firstUnfinished to finish earlier IDs.
        const known = next.kind === "request" && before !== null && next.id >= next.first;
        expect(known ? before : actual).toBe(actual);
      }
    }),
    { numRuns: getSampleSize(300) },
  );
});
