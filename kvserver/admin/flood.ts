import { hostOf } from "../../lib/address.js";
import type { LoadStatus, NodeAnswer } from "../../proto/status.js";
import { formatBytes } from "../../lib/bytes.js";
import type { Finding } from "./api/types.js";

/** A node whose event loop is busy for a larger part of the time has no room for more. */
const maxBusy = 0.85;
/** If half of the puts wait longer than this for their turn, a node that is less busy has no room either. */
const maxQueueMs = 20;
const busyMaxWithQueue = 0.5;
/** A client floods the cluster if it sends at least this share of the requests or of the bytes. */
const floodShare = 0.5;
/** A client with fewer requests and bytes is not blamed, because a node can also be busy for lack of CPU time. */
const floodCallsPerS = 100;
const floodBytesPerS = 1_000_000;

/** All connections of one user, or of one host without a user. */
interface Client {
  readonly name: string;
  readonly user: string;
  connections: number;
  callsPerS: number;
  bytesPerS: number;
  /** Address and port of the connection with the most requests. */
  busiest: { readonly peer: string; readonly callsPerS: number };
}

/** Says who keeps nodes so busy that other clients wait or are refused. */
export function floodFindings(answers: readonly NodeAnswer[]): Finding[] {
  const busy = answers.flatMap(({ id, status: { Load } }) => {
    const state = Load === null ? null : stateOf(id, Load);
    return state === null ? [] : [{ id, state }];
  });
  const [first] = busy;
  if (first === undefined) return [];
  const clients = clientsOf(answers);
  const sum = (name: "AllCallsPerS" | "AllBytesPerS"): number =>
    answers.reduce((total, { status }) => total + (status.Load?.[name] ?? 0), 0);
  const [allCalls, allBytes] = [sum("AllCallsPerS"), sum("AllBytesPerS")];
  const shareOf = ({ callsPerS, bytesPerS }: Client): number =>
    Math.max(callsPerS / allCalls || 0, bytesPerS / allBytes || 0);
  const [client] = clients.toSorted((a, b) => shareOf(b) - shareOf(a));
  // Only administrators are told who the clients are.
  const isHidden = client === undefined;
  if (isHidden || shareOf(client) < floodShare || !sendsMuch(client))
    return busy.map(({ id, state }) => ({
      id: "node-busy",
      severity: "warning",
      node: id,
      what: `Node ${id} has more work than it can do`,
      why: isHidden ? state : `${state}, and no single client is the reason`,
      doNext:
        'Look for the busiest clients (mprpc top). Other nodes can take some of the reads (docs/guides/data-model.md, "Reads")',
    }));
  const { name, user, connections, callsPerS, bytesPerS, busiest } = client;
  const rate = `${count(callsPerS)} requests and ${formatBytes(bytesPerS)} a second`;
  const measure = shareOf(client) === callsPerS / allCalls ? "requests" : "bytes";
  const over = connections === 1 ? "" : ` over ${connections} connections`;
  const port = busiest.peer.slice(busiest.peer.lastIndexOf(":") + 1);
  const limit = user === "" ? "" : `. Or limit this user: "mprpc user set ${user} --requests N"`;
  return [
    {
      id: "client-flood",
      severity: "warning",
      node: first.id,
      what: `The ${name} floods the cluster`,
      why: `it sends ${rate}${over}, ${percent(shareOf(client))} of all ${measure}, and ${first.state}. So others wait`,
      doNext: `Stop that program: on ${hostOf(busiest.peer)}, "ss -tnp sport = :${port}" names it${limit}`,
    },
  ];
}

function sendsMuch({ callsPerS, bytesPerS }: Client): boolean {
  return callsPerS >= floodCallsPerS || bytesPerS >= floodBytesPerS;
}

/** How a node says that it has no room for more; null when there is room. */
function stateOf(id: number, { Busy, RejectedPerS, Stages }: LoadStatus): string | null {
  if (RejectedPerS >= 1) return `node ${id} refuses ${count(RejectedPerS)} requests a second`;
  const queueMs = Stages.find(({ Name }) => Name === "queue")?.P50Ms ?? 0;
  if (Busy < (queueMs > maxQueueMs ? busyMaxWithQueue : maxBusy)) return null;
  const state = `node ${id} is busy for ${percent(Busy)} of the time`;
  return Busy < maxBusy ? `${state}, with a median queue wait of ${count(queueMs)} ms` : state;
}

function clientsOf(answers: readonly NodeAnswer[]): Client[] {
  const clients = new Map<string, Client>();
  for (const { status } of answers)
    for (const { Peer, User, CallsPerS, BytesPerS } of status.Load?.Clients ?? []) {
      const name = User === "" ? `client ${hostOf(Peer)}` : `user ${User}`;
      const busiest = { peer: Peer, callsPerS: CallsPerS };
      const client = clients.get(name) ?? {
        name,
        user: User,
        connections: 0,
        callsPerS: 0,
        bytesPerS: 0,
        busiest,
      };
      clients.set(name, client);
      client.connections++;
      client.callsPerS += CallsPerS;
      client.bytesPerS += BytesPerS;
      if (CallsPerS > client.busiest.callsPerS) client.busiest = busiest;
    }
  return [...clients.values()];
}

function count(perS: number): string {
  return Math.round(perS).toLocaleString("en-US");
}

function percent(share: number): string {
  return `${Math.round(100 * Math.min(1, share))} %`;
}
