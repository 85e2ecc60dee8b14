import type { Forecasts, Overview, TimelineResponse } from "../../cluster/admin/types.js";
import { clockTime, relative } from "../format.js";
import { type Live, usePolled } from "../api.js";
import { Load } from "./load.js";
import { Nodes } from "./nodes.js";
import { Usage } from "./usage.js";
import { Verdict } from "./verdict.js";

/** Polling interval for data that rarely changes. */
const slowPollMs = 5000;
const entriesShown = 10;
/** Forecasts within this period are shown with their cause and remedy. */
const soonMs = 30 * 24 * 3600 * 1000;
/** Forecasts within this period are labeled "now". */
const nowWithinMs = 60_000;

/** The health view: summary and findings first, then supporting details in troubleshooting order. */
export function Health({ live }: { readonly live: Live }) {
  const { overview } = live;
  return (
    <>
      <Verdict live={live} />
      {overview !== null && (
        <div class={live.isLive ? "" : "stale"}>
          <Nodes overview={overview} />
          {!overview.isBrief && <Details overview={overview} />}
        </div>
      )}
    </>
  );
}

function Details({ overview }: { readonly overview: Overview }) {
  const timeline = usePolled<TimelineResponse>("api/timeline", slowPollMs).value;
  return (
    <>
      <Load overview={overview} events={timeline?.events ?? []} />
      <div class="columns">
        <Usage figures={overview.usage} />
        <ForecastList overview={overview} />
        <RecentEvents overview={overview} timeline={timeline} />
      </div>
    </>
  );
}

function ForecastList({ overview: { nowMs } }: { readonly overview: Overview }) {
  const forecasts = usePolled<Forecasts>("api/forecast", slowPollMs).value?.forecasts;
  const ahead = forecasts?.filter(({ atMs }) => atMs !== null).slice(0, entriesShown);
  return (
    <section>
      <h2>Expiry and capacity forecast</h2>
      {ahead?.length === 0 && <p class="quiet">Nothing upcoming.</p>}
      <ul class="entries">
        {ahead?.map(({ what, atMs, why, remedy }) => {
          const leftMs = atMs! - nowMs;
          const isNow = leftMs < nowWithinMs;
          return (
            <li key={what}>
              {isNow ? <b class="trouble">now</b> : <Time atMs={atMs!} nowMs={nowMs} />}
              <div>
                {what}
                {!isNow && leftMs < soonMs && <p class="quiet">{`${why}. ${remedy}.`}</p>}
              </div>
            </li>
          );
        })}
      </ul>
    </section>
  );
}

interface RecentEventsProps {
  readonly overview: Overview;
  readonly timeline: TimelineResponse | null;
}

function RecentEvents({ overview, timeline }: RecentEventsProps) {
  return (
    <section>
      <h2>Recent events</h2>
      {timeline?.events.length === 0 && <p class="quiet">No events since this node started.</p>}
      <ul class="entries">
        {timeline?.events.slice(0, entriesShown).map(({ atMs, text }) => (
          <li key={`${atMs} ${text}`}>
            <Time atMs={atMs} nowMs={overview.nowMs} />
            <div>{text}</div>
          </li>
        ))}
      </ul>
    </section>
  );
}

function Time({ atMs, nowMs }: { readonly atMs: number; readonly nowMs: number }) {
  const iso = new Date(atMs).toISOString();
  return (
    <time dateTime={iso} title={`${clockTime(atMs)}, ${iso}`}>
      {relative(atMs, nowMs)}
    </time>
  );
}
