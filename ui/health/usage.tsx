import type { Overview } from "../../cluster/admin/types.js";
import { bytes, count } from "../format.js";

/** Fraction of a limit at which usage is highlighted. */
const nearlyFull = 0.9;

export function Usage({ store }: { readonly store: Overview["store"] }) {
  return (
    <section>
      <h2>Usage</h2>
      <dl>
        <Figure name="Data" value={store.dataBytes} max={store.maxDataBytes} text={bytes} />
        <Figure name="History" value={store.historyBytes} text={bytes} />
        <Figure name="Keys" value={store.keys} />
        <Figure name="Revision" value={store.revision} />
        <Figure name="Connections" value={store.connections} max={store.maxConnections} />
        <Figure name="Sessions" value={store.sessions} />
        <Figure name="Leases" value={store.leases} />
        <Figure name="Watchers" value={store.watchers} />
      </dl>
    </section>
  );
}

interface FigureProps {
  readonly name: string;
  readonly value: number;
  readonly max?: number;
  readonly text?: (value: number) => string;
}

function Figure({ name, value, max, text = count }: FigureProps) {
  const share = max === undefined || max <= 0 ? 0 : Math.min(1, value / max);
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
