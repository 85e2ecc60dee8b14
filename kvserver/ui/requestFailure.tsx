import { useContext } from "preact/hooks";
import type { PollResult } from "./api.js";
import { LiveContext } from "./live.js";
import { Problem } from "./problem.js";

/** Like `RequestFailure`, but also says that the first request is in flight. */
export function RequestStatus({ value, error }: PollResult<unknown>) {
  if (value === null && error === null) return <p class="quiet">Loading…</p>;
  return <RequestFailure value={value} error={error} />;
}

/** Shows why the last request has failed, if it has. Put it before the data, which is then dimmed. */
export function RequestFailure({ value, error }: PollResult<unknown>) {
  const { isLive, isSlow } = useContext(LiveContext);
  if (error === null) return null;
  if (value === null) return <Problem text={error} />;
  // A banner says so for the whole tab.
  if (!isLive || isSlow) return null;
  return (
    <p class="trouble stale-notice">The data below is stale. Its last update failed: {error}</p>
  );
}
