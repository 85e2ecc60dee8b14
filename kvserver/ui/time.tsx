import type { RenderableProps } from "preact";
import { useMemo } from "preact/hooks";
import { formatDuration } from "../../lib/duration.js";
import { exactTime } from "./format.js";

/** A shorter countdown is exact by itself, and usually that of a lease which is about to be renewed. */
const minDatedMs = 60_000;

/** Shows a relative time, such as "3 hours ago", with the exact time beside it. */
export function Time({ atMs, children }: RenderableProps<{ readonly atMs: number }>) {
  const date = new Date(atMs);
  // A stored time may be beyond the range of a date.
  if (Number.isNaN(date.getTime())) return <>{children}</>;
  return (
    <>
      {children}{" "}
      <time class="exact" dateTime={date.toISOString()}>
        {exactTime(atMs)}
      </time>
    </>
  );
}

/** Shows the rest of a TTL that the node has just reported, and when it expires by the browser's clock. */
export function TimeLeft({ ms }: { readonly ms: number }) {
  const atMs = useMemo(() => Date.now() + ms, [ms]);
  return ms < minDatedMs ? (
    <>{formatDuration(ms)}</>
  ) : (
    <Time atMs={atMs}>{formatDuration(ms)}</Time>
  );
}
