import type { NodeView } from "../../../cluster/admin/apiTypes.js";
import { Card } from "../card.js";
import { Icon } from "../icon.js";

/** Which node reaches which, according to each node's own probes. */
export function Connectivity({ nodes }: { readonly nodes: readonly NodeView[] }) {
  return (
    <Card title="Connectivity" note="from row to column">
      <div class="matrix">
        <table>
          <thead>
            <tr>
              <td />
              {nodes.map(({ id }) => (
                <th key={id} scope="col" aria-label={`To node ${id}`}>
                  {id}
                </th>
              ))}
            </tr>
          </thead>
          <tbody>
            {nodes.map((from) => (
              <tr key={from.id}>
                <th scope="row">Node {from.id}</th>
                {nodes.map(({ id }) => (
                  <Cell key={id} from={from} to={id} />
                ))}
              </tr>
            ))}
          </tbody>
        </table>
      </div>
      <p class="legend">
        <span>
          <Icon name="check" /> reaches
        </span>
        <span>
          <Icon name="cross" /> fails
        </span>
        <span>
          <Icon name="unknown" /> unknown
        </span>
      </p>
    </Card>
  );
}

function Cell({ from: { id, links }, to }: { readonly from: NodeView; readonly to: number }) {
  if (id === to) return <td class="self" />;
  const problem = links.find((link) => link.to === to)?.problem;
  const [name, label] =
    problem === undefined
      ? (["unknown", `It is unknown whether node ${id} reaches node ${to}`] as const)
      : problem === ""
        ? (["check", `Node ${id} reaches node ${to}`] as const)
        : (["cross", `Node ${id} can't reach node ${to}: ${problem}`] as const);
  return (
    <td class={name} title={label}>
      <Icon name={name} label={label} />
    </td>
  );
}
