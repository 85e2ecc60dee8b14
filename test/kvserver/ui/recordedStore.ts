/** Fixture keys, locks and watchers. Some contain XSS payloads. */

import type {
  JobOverview,
  KeyEntry,
  KeyPage,
  KeyView,
  LeaseList,
  PrefixSize,
} from "../../../kvserver/api/admin/storeApiTypes.js";

const script = `<script>document.title="taken"</script><img src=x onerror='document.title="taken"'>`;

const values: Readonly<Record<string, string>> = {
  "config/currency": "EUR",
  "config/features/dark-mode": "true",
  "config/features/search": "false",
  "config/limits": `{"id":9007199254740993,"tiers":["a, b: {c}",{}],"isStrict":true}`,
  [`guests/${script}`]: script,
  "orders/100233": `{"customer":"b81f","items":[{"id":17,"count":2}],"total":3980}`,
  "orders/100234": `{"customer":"77aa","items":[{"id":4,"count":1}],"total":1250}`,
  version: "\\x00\\x07",
};

const base64 = (text: string): string => Buffer.from(text).toString("base64url");
const textOf = (encoded: string | null): string =>
  Buffer.from(encoded ?? "", "base64url").toString();

export function keyPage(parameters: URLSearchParams): KeyPage {
  const prefix = textOf(parameters.get("prefix"));
  const entries = new Map<string, KeyEntry>();
  for (const key of Object.keys(values).filter((name) => name.startsWith(prefix))) {
    const slash = key.indexOf("/", prefix.length);
    const name = slash < 0 ? key : key.slice(0, slash + 1);
    const seen = entries.get(name);
    const bytes = key.length + values[key]!.length;
    if (slash < 0)
      entries.set(name, {
        kind: "key",
        name,
        keyBase64: base64(key),
        revision: 18_204_001,
        bytes,
      });
    else
      entries.set(name, {
        kind: "prefix",
        name,
        prefixBase64: base64(name),
        keys: (seen?.kind === "prefix" ? seen.keys : 0) + 1,
        bytes: (seen?.bytes ?? 0) + bytes,
        afterBase64: name === "orders/" ? base64("0") : null,
      });
  }
  const breadcrumbs = Array.from(prefix.matchAll(/[^/]*\/|[^/]+/g), ({ 0: name, index }) => ({
    name,
    prefixBase64: base64(prefix.slice(0, index) + name),
  }));
  return {
    prefix,
    breadcrumbs,
    entries: [...entries.values()],
    afterBase64: null,
    readableRanges: null,
  };
}

/** The prefix "orders/" takes ten requests to count. */
export function prefixSize(parameters: URLSearchParams): PrefixSize {
  const done = Number(textOf(parameters.get("after"))) + 1;
  return { keys: 32_000, bytes: 3 * 1024 ** 2, afterBase64: done < 10 ? base64(`${done}`) : null };
}

export function keyView(parameters: URLSearchParams): KeyView | null {
  const key = textOf(parameters.get("key"));
  const value = values[key];
  if (value === undefined) return null;
  return {
    key,
    value,
    valueBytes: value.length,
    isTruncated: false,
    revision: 18_204_001,
    createRevision: 17_000_320,
    version: 4,
    ttlMs: null,
    lease: null,
    history: [
      { revision: 18_204_001, value, isTruncated: false },
      { revision: 18_100_754, value: "an older value", isTruncated: false },
      { revision: 18_100_201, value: null, isTruncated: false },
    ],
    historyFloor: 18_100_000,
    historyReach: "The history reaches back to revision 18,100,000, at least 5 min ago.",
  };
}

export function jobs(nowMs: number): JobOverview {
  const counts = { waiting: 200, delayed: 3, active: 0, dead: 1, workers: 0 };
  const deadLetters = [
    {
      id: "17",
      priority: "high" as const,
      failedMs: nowMs,
      attempts: 5,
      error: script,
      message: script,
      isTruncated: false,
    },
  ];
  const queue = {
    namespace: "",
    name: "mail",
    oldestDueMs: nowMs - 600_000,
    failures: { lost: 0, failing: 0, checked: 203, isComplete: true, jobs: [] },
    pause: null,
    limitWindows: [],
    activeJobs: [],
  };
  const queues = [{ ...queue, ...counts, deadLetters }];
  return { nowMs, queues, schedules: [], showsAll: true, isTruncated: false };
}

export function leases(nowMs: number): LeaseList {
  const leftMs = 10_000 - (nowMs % 6000);
  return {
    leases: [
      {
        id: "5f3a91c07d2e44b8",
        owner: "reports",
        ttlMs: 10_000,
        leftMs,
        keys: [],
        hasOnlyReservedKeys: false,
        locks: [
          {
            name: "locks/nightly-report",
            waiting: 0,
            holder: {
              value: "",
              lease: "5f3a91c07d2e44b8",
              token: 17_950_204,
              ageMs: 7_300_000,
              isOlder: true,
            },
          },
        ],
      },
      {
        id: "0b77e2a1935cf06d",
        owner: "import",
        ttlMs: 10_000,
        leftMs,
        keys: [],
        hasOnlyReservedKeys: false,
        locks: [
          {
            name: "locks/import",
            waiting: 3,
            holder: {
              value: "worker-2 4711",
              lease: "0b77e2a1935cf06d",
              token: 18_203_977,
              ageMs: 200_000,
              isOlder: false,
            },
          },
        ],
      },
      {
        id: "441d08e6b2709a3f",
        owner: "search",
        ttlMs: 30_000,
        leftMs: leftMs * 3,
        keys: ["services/search/10.0.7.4", "services/search/10.0.7.4/load"],
        hasOnlyReservedKeys: false,
        locks: [],
      },
    ],
    omittedCount: 0,
    showsAll: true,
    watchers: [
      { peer: "10.0.7.4:40112", user: "search", ranges: ["config/*"], lagRevisions: 0 },
      {
        peer: "10.0.7.9:51820",
        user: "",
        ranges: ["orders/*", "config/limits"],
        lagRevisions: 1204,
      },
    ],
  };
}
