import { withDocsHint } from "../../lib/findings.js";
import type { Logger } from "../../lib/logger.js";
import type { Finding, Severity } from "./apiTypes.js";

/** A restart or an election is over within this time. */
const minDurationMs = 60_000;
/** Time alone proves nothing, because the machine may have been asleep between two polls. */
const minPolls = 3;

interface Episode {
  finding: Finding;
  readonly sinceMs: number;
  polls: number;
  absentSinceMs?: number | undefined;
  loggedAs?: Severity;
}

/** Logs each lasting problem once when it begins, again if it turns critical, and when it ends. */
export class FindingLog {
  readonly #log: Logger;
  readonly #episodes = new Map<string, Episode>();

  constructor(log: Logger) {
    this.#log = log;
  }

  /** @param nowMs the time of the poll, on a monotonic clock. */
  record(findings: readonly Finding[], nowMs: number): void {
    const problems = findings.filter((it) => ["warning", "critical"].includes(it.severity));
    const current = new Map(problems.map((it) => [getFindingKey(it), it]));
    for (const [key, finding] of current) {
      const episode = this.#episodes.get(key) ?? { finding, sinceMs: nowMs, polls: 0 };
      this.#episodes.set(key, episode);
      episode.finding = finding;
      episode.absentSinceMs = undefined;
      if (++episode.polls >= minPolls && nowMs - episode.sinceMs >= minDurationMs)
        this.#report(episode);
    }
    for (const [key, episode] of this.#episodes) {
      if (current.has(key)) continue;
      if (episode.loggedAs !== undefined) {
        if (nowMs - (episode.absentSinceMs ??= nowMs) < minDurationMs) continue;
        this.#log.info(toFields(episode.finding), `Resolved: ${episode.finding.what}`);
      }
      this.#episodes.delete(key);
    }
  }

  #report(episode: Episode): void {
    const { id, severity, what, why, remedy } = episode.finding;
    if (episode.loggedAs === severity || episode.loggedAs === "critical") return;
    episode.loggedAs = severity;
    const level = severity === "critical" ? "error" : "warn";
    const text = withDocsHint(`${what}. Why: ${why}. Do: ${remedy}`, id);
    this.#log[level](toFields(episode.finding), text);
  }
}

/** Identifies a finding across polls, although its text may change. */
export function getFindingKey({ id, node }: Finding): string {
  return `${id} ${node ?? ""}`;
}

/** The names are those of the labels of `mprpc_finding`. */
function toFields({ id, node, severity }: Finding): object {
  return { finding: id, member: node, severity };
}
