import type { Figure } from "../../../cluster/admin/apiTypes.js";
import { Card } from "../card.js";
import { bytes, count } from "../format.js";

/** Fraction of a limit at which usage is highlighted. */
const nearlyFull = 0.9;

export function Usage({ figures }: { readonly figures: readonly Figure[] }) {
  return (
    <Card title="Usage">
      <dl>
        {figures.map((figure) => (
          <FigureItem key={figure.name} {...figure} />
        ))}
      </dl>
    </Card>
  );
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
