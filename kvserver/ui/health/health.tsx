import type { Forecasts, Overview, TimelineResponse } from "../../../cluster/admin/apiTypes.js";
import { formatDuration } from "../../../lib/duration.js";
import { type PollResult, usePolled } from "../api.js";
import { Card } from "../card.js";
import { WithCommands } from "../command.js";
import { clockTime } from "../format.js";
import { useSavedScroll } from "../place.js";
import { RequestFailure } from "../requestFailure.js";
import { Time } from "../time.js";
import { Connectivity } from "./connectivity.js";
import { Load } from "./load.js";
import { Nodes } from "./nodes.js";
import { Usage } from "./usage.js";

/** Polling interval for data that rarely changes. */
const slowPollMs = 5000;
const entriesShown = 10;
const dayMs = 24 * 3600 * 1000;
/** Only forecasts within this period are listed. */
const soonDays = 60;
/** Forecasts within this period are labeled "now". */
const nowWithinMs = 60_000;

/** The details below the verdict, in troubleshooting order. */
export function Health({ overview }: { readonly overview: Overview }) {
  useSavedScroll();
  return (
    <>
      <div class="row">
        <Nodes overview={overview} />
        {!overview.isBrief && overview.nodes.length > 1 && <Connectivity nodes={overview.nodes} />}
      </div>
      {!overview.isBrief && <Details overview={overview} />}
    </>
  );
}

function Details({ overview }: { readonly overview: Overview }) {
  const timeline = usePolled<TimelineResponse>("api/timeline", slowPollMs);
  return (
    <>
      <Load overview={overview} events={timeline.value?.events ?? []} />
      <div class="row">
        <div class="stack">
          <ForecastList overview={overview} />
          <RecentEvents timeline={timeline} />
        </div>
        <Usage overview={overview} />
      </div>
    </>
  );
}

function ForecastList({ overview: { nowMs, nodes, leader } }: { readonly overview: Overview }) {
  const result = usePolled<Forecasts>("api/forecast", slowPollMs);
  const ahead = result.value?.forecasts.flatMap(({ atMs, ...rest }) =>
    atMs === null ? [] : [{ ...rest, atMs, leftMs: atMs - nowMs }],
  );
  const soon = ahead?.filter(({ leftMs }) => leftMs < soonDays * dayMs);
  const next = ahead?.[0];
  return (
    <Card title="Expiry and capacity forecast">
      <RequestFailure {...result} />
      {nodes.some(({ reachable }) => !reachable) && (
        <p class="quiet">
          Only the nodes that respond are covered.{" "}
          {leader === null && "A storage quota is not covered without a leader."}
        </p>
      )}
      {soon?.length === 0 && (
        <p class="quiet">
          Nothing is expected within {soonDays} days.{" "}
          {next && (
            <>
              {next.what} <Time atMs={next.atMs}>in {formatDuration(next.leftMs)}</Time>.
            </>
          )}
        </p>
      )}
      <ul class="entries">
        {soon?.slice(0, entriesShown).map(({ what, atMs, leftMs, why, remedy }) => {
          const isNow = leftMs < nowWithinMs;
          return (
            <li key={what}>
              {isNow ? (
                <b class="trouble">now</b>
              ) : (
                <span class="quiet">
                  <Time atMs={atMs}>in {formatDuration(leftMs)}</Time>
                </span>
              )}
              <div>
                {what}
                {!isNow && (
                  <p class="quiet">
                    <WithCommands text={`${why}. ${remedy}.`} />
                  </p>
                )}
              </div>
            </li>
          );
        })}
      </ul>
    </Card>
  );
}

function RecentEvents({ timeline }: { readonly timeline: PollResult<TimelineResponse> }) {
  const events = timeline.value?.events;
  return (
    <Card title="Recent events" note="newest first">
      <RequestFailure {...timeline} />
      {events?.length === 0 && <p class="quiet">No events since this node started.</p>}
      <ul class="entries">
        {events?.slice(0, entriesShown).map(({ atMs, text, history }) => {
          const times = history?.count === 1 ? "began" : `${history?.count} times, first`;
          const iso = new Date(atMs).toISOString();
          return (
            <li key={`${atMs} ${text}`}>
              <time dateTime={iso} title={iso}>
                {clockTime(atMs)}
              </time>
              <div>
                {text}
                {history && (
                  <span class="quiet">{` (${times} ${clockTime(history.firstMs)})`}</span>
                )}
              </div>
            </li>
          );
        })}
      </ul>
    </Card>
  );
}
