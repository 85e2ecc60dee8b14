import { render } from "preact";
import { useEffect } from "preact/hooks";
import { Health } from "./health/health.js";
import { Keys } from "./keys/keys.js";
import { useSearchKey } from "./keys/search.js";
import { Locks } from "./locks/locks.js";
import { type Live, useLive } from "./api.js";
import { useRoute } from "./route.js";

const views = [
  { name: "", title: "Health" },
  { name: "keys", title: "Keys" },
  { name: "locks", title: "Locks and watchers" },
];

function App() {
  const route = useRoute();
  const live = useLive();
  useTabTitle(live);
  const stateMachine = live.overview?.stateMachine;
  const isCustom = typeof stateMachine === "string";
  // The store's tabs appear once the node has said that it runs the store.
  const tabs = stateMachine === null ? views : views.slice(0, 1);
  const view = isCustom ? "" : route.view;
  useSearchKey();
  return (
    <>
      <header>
        <nav>
          {tabs.map(({ name, title }) => (
            <a key={name} href={`#${name}`} aria-current={name === view ? "page" : undefined}>
              {title}
              {name === "" && hasTrouble(live) && <span class="mark" title="Needs attention" />}
            </a>
          ))}
        </nav>
        <span class="quiet">
          {isCustom && `State machine “${stateMachine}”, `}
          {live.overview !== null && `node ${live.overview.node}`}
          {live.overview?.clusterId && (
            <span class="cluster"> of cluster {live.overview.clusterId}</span>
          )}
        </span>
      </header>
      <main>
        {view === "keys" ? (
          <Keys parameters={route.parameters} />
        ) : view === "locks" ? (
          <Locks />
        ) : (
          <Health live={live} />
        )}
      </main>
    </>
  );
}

function hasTrouble({ overview, isLive }: Live): boolean {
  if (isLive && overview?.isBrief) return overview.leader === null;
  return !isLive || overview?.verdict === "warning" || overview?.verdict === "critical";
}

/** Shows a warning sign in the tab title, so that problems are visible while the tab is in the background. */
function useTabTitle(live: Live): void {
  const mark = hasTrouble(live) ? "⚠ " : "";
  const node = live.overview === null ? "" : ` node ${live.overview.node}`;
  useEffect(() => {
    document.title = `${mark}mprpc${node}`;
  }, [mark, node]);
}

render(<App />, document.body);
