import { render } from "preact";
import { useEffect } from "preact/hooks";
import type { Overview } from "../../cluster/admin/apiTypes.js";
import { IsLiveContext } from "./api.js";
import { manageFocus } from "./focus.js";
import { Health } from "./health/health.js";
import { Icon, iconPaths, severityNames } from "./icon.js";
import { Jobs } from "./jobs/jobs.js";
import { Keys } from "./keys/keys.js";
import { useSearchKey } from "./keys/search.js";
import { knowsCluster, type Live, LiveContext, useLive } from "./live.js";
import { Contenders } from "./locks/contenders.js";
import { Locks } from "./locks/locks.js";
import { LoginNotice, Status } from "./notices.js";
import { Problem } from "./problem.js";
import { useRoute } from "./route.js";

const product = "mprpc-raft";
const views = [
  { name: "", title: "Health" },
  { name: "keys", title: "Keys" },
  { name: "jobs", title: "Jobs" },
  { name: "locks", title: "Locks and watchers" },
];

type Trouble = "warning" | "critical" | null;

function App() {
  const route = useRoute();
  const live = useLive();
  const { overview } = live;
  const trouble = getTrouble(live);
  useTab(overview, trouble);
  const stateMachine = overview?.stateMachine;
  const isCustom = typeof stateMachine === "string";
  // The store's tabs appear once the node has said that it runs the store.
  const tabs = stateMachine === null ? views : views.slice(0, 1);
  const view = isCustom ? "" : route.view;
  const lock = route.parameters.get("lock");
  useSearchKey();
  const showsStore = views.some(({ name }) => name !== "" && name === view);
  const hasContent = overview !== null && (showsStore || knowsCluster(overview));
  const isStale = !live.isLive || live.isSlow || (showsStore && !!overview?.staleCause);
  return (
    <LiveContext.Provider value={live}>
      <header>
        <div class="identity">
          <Icon name="logo" />
          <span class="optional">{product}</span>
          {overview !== null && <b title={overview.clusterName}>{getClusterName(overview)}</b>}
        </div>
        <nav aria-label="Views">
          {tabs.map(({ name, title }) => (
            <a key={name} href={`#${name}`} aria-current={name === view ? "page" : undefined}>
              {title}
              {name === "" && trouble && <Icon name={trouble} label={severityNames[trouble]} />}
            </a>
          ))}
        </nav>
        <span class="quiet">
          {isCustom && `State machine “${stateMachine}” · `}
          {overview !== null && (
            <>
              <span class="optional">Served by </span>node {overview.node}
            </>
          )}
        </span>
      </header>
      <main>
        <LoginNotice hasAdvice={!showsStore && !live.rejection} />
        {live.rejection ? (
          <Problem text={live.rejection} />
        ) : (
          <IsLiveContext.Provider value={live.isLive}>
            <Status key={showsStore} live={live} isHealthTab={!showsStore} />
            {isStale && hasContent && (
              <p class="stale-mark" aria-hidden="true">
                <span class="badge warning">Stale data: see the top of the page</span>
              </p>
            )}
            <div class={isStale ? "stale" : ""}>
              {!hasContent ? null : !showsStore ? (
                <Health overview={overview} />
              ) : view === "keys" ? (
                <Keys parameters={route.parameters} />
              ) : view === "jobs" ? (
                <Jobs />
              ) : lock !== null ? (
                <Contenders key={lock} nameBase64={lock} />
              ) : (
                <Locks isStale={isStale} />
              )}
            </div>
          </IsLiveContext.Provider>
        )}
      </main>
    </LiveContext.Provider>
  );
}

function getClusterName({ clusterName, clusterId }: Overview): string {
  return clusterName || (clusterId === "" ? "unnamed cluster" : `cluster ${clusterId.slice(0, 8)}`);
}

function getTrouble({ overview, isLive, isSlow, mayPrompt, rejection }: Live): Trouble {
  // A node that asks for a login has not failed.
  if (rejection) return null;
  if (overview?.staleCause === "removed") return "warning";
  if (!isLive) return "critical";
  if (overview === null) return null;
  const { isBrief, leader, verdict, staleCause } = overview;
  const hasDiagnosis = !isBrief || leader === null;
  if (hasDiagnosis && (verdict === "warning" || verdict === "critical")) return verdict;
  if (isSlow && !mayPrompt) return "warning";
  return staleCause === null || staleCause === "connecting" ? null : "warning";
}

/** Sets the browser tab's title and icon, so that problems are visible while the tab is in the background. */
function useTab(overview: Overview | null, trouble: Trouble): void {
  const place = overview === null ? [] : [getClusterName(overview), `node ${overview.node}`];
  const title = `${trouble ? "⚠ " : ""}${[...place, product].join(" · ")}`;
  useEffect(() => {
    document.title = title;
    const color = { logo: "#4a80c8", warning: "#c98200", critical: "#dc4437" }[trouble ?? "logo"];
    const style = `fill="none" stroke="${color}" stroke-width="2.5" stroke-linecap="round"`;
    const svg = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 24 24"><path ${style} d="${iconPaths[trouble ?? "logo"]}"/></svg>`;
    const link = document.querySelector<HTMLLinkElement>("link[rel=icon]")!;
    link.href = `data:image/svg+xml,${encodeURIComponent(svg)}`;
  }, [title, trouble]);
}

manageFocus();
render(<App />, document.body);
