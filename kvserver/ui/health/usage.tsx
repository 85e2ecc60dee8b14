import type { Figure, Overview } from "../../../cluster/admin/apiTypes.js";
import { Card } from "../card.js";
import { bytes, count } from "../format.js";

/** Fraction of a limit at which usage is highlighted. */
const nearlyFull = 0.9;

export function Usage({ overview }: { readonly overview: Overview }) {
  const staleReason = findStaleReason(overview);
  return (
    <Card title="Usage">
      {staleReason && (
        <p class="trouble stale-notice">These figures may be stale: {staleReason}.</p>
      )}
      <dl>
        {overview.usage.map((figure) => (
          <FigureItem key={figure.name} {...figure} />
        ))}
      </dl>
    </Card>
  );
}

/** The figures are the leader's if it has responded, so they can be current on a node that lags. */
function findStaleReason({ node, leader, findings }: Overview): string | null {
  if (leader === null)
    return `they are node ${node}'s own, and without a leader it can't tell which writes it has missed`;
  if (findings.some((finding) => finding.id === "node-loading" && finding.node === leader))
    return `they are from node ${leader}, which is still loading its data`;
  return null;
}

function FigureItem({ name, value, max, isBytes = false }: Figure) {
  const text = isBytes ? bytes : count;
  const share = value && max ? Math.min(1, value / max) : 0;
  return (
    <div class={share >= nearlyFull ? "trouble" : ""}>
      <dt>{name}</dt>
      <dd>
        {text(value)}
        {max !== undefined && <span class="quiet"> of {text(max)}</span>}
        {max !== undefined && <progress value={share} aria-label={`${name} usage`} />}
      </dd>
    </div>
  );
}
