import { Problem } from "../problem.js";

interface FailureProps {
  readonly error: string | null;
  /** Whether the data of an earlier request is still shown. */
  readonly hasData: boolean;
}

/** Shows why the last request has failed, if it has. */
export function RequestFailure({ error, hasData }: FailureProps) {
  if (error === null) return null;
  if (hasData) return <p class="trouble">{error} The data below is stale.</p>;
  // HTTP servers and proxies reject oversized headers without a body.
  return <Problem text={error || "The request was rejected. Its URL may be too long."} />;
}
