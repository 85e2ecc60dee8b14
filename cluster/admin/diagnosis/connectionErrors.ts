/** Classifies connection errors by cause. Peers report their errors as strings, so this matches on the message. */

export interface ConnectionCause {
  readonly pattern: RegExp;
  /** True if the server was reached but rejected the connection, so neither a network fix nor a restart will help. */
  readonly isRejection: boolean;
  /** Remedy for an error between a client and a node. */
  readonly advice: string;
  /** Remedy for an error between two nodes. Default: `advice`. */
  readonly peerAdvice?: string;
}

export const sameConfigAdvice =
  "Use the same config file on all nodes, and a unique ID (-i) for each. Embedded nodes need the same peers option, and a unique address and dataDir";

/** Ordered from most to least specific. */
const causes: readonly ConnectionCause[] = [
  {
    pattern: /member file of node \d+ is forged/,
    isRejection: true,
    advice:
      "Make sure that no removed node is running, then delete the named node's data directory and restart it",
  },
  {
    pattern: /secrets differ/,
    isRejection: true,
    advice:
      "Check that --secret-file (or KV_SECRET) has the cluster's secret, or use --certs if the cluster has certificates",
    peerAdvice:
      'Use the same secret on all nodes. During a rotation, every node must accept the first secret of every other node (see "mprpc docs security rotating-the-secret")',
  },
  {
    pattern: /different applications/,
    isRejection: true,
    advice:
      "Check that the peer addresses belong to this cluster, and that all nodes run the same state machine",
  },
  {
    pattern: /certificate has expired|CERT_HAS_EXPIRED|not yet valid|CERT_NOT_YET_VALID/i,
    isRejection: true,
    advice:
      'Compare the system clocks ("date -u"): clock skew can make a valid certificate look expired or not yet valid. If the clocks are correct, renew the certificate ("mprpc cert --help")',
  },
  {
    pattern: /revoked\.txt/,
    isRejection: true,
    advice:
      'Make revoked.txt readable, with one certificate ID per line (see "mprpc docs members after-a-removal")',
  },
  {
    pattern: /is revoked|was removed from the cluster/,
    isRejection: true,
    advice:
      'Check "mprpc member list". If the node is not listed, it was removed: stop it, and delete its address from the clients. If it is listed, it has the wrong certificate, or its ID is in revoked.txt by mistake',
  },
  {
    pattern: /certificate does not belong|has no node certificate/,
    isRejection: true,
    advice:
      'Start the node with its registered certificate (see "mprpc member list"). If that certificate is lost, replace the node (see "mprpc docs members replacing-a-node")',
  },
  {
    pattern: /member key/,
    isRejection: true,
    advice:
      "The node runs from a data directory that the cluster does not know, such as an old copy. Check its path. If the current directory is lost, move this one away and restart the node",
  },
  {
    pattern: /different clusters|belongs to cluster/,
    isRejection: true,
    advice: "Check that the addresses and the clusterId setting belong to the intended cluster",
  },
  {
    pattern:
      /self.signed|unable.to.(verify|get)|signature.failure|unknown ca|altnames|certificate is not trusted/i,
    isRejection: true,
    advice:
      "Check that --certs (or KV_CERTS) points to a directory containing this cluster's ca.crt, or use --secret-file if the cluster has a shared secret",
    peerAdvice:
      'Check that each node has its own certificate, and that all are issued by the same CA ("mprpc cert --help")',
  },
  {
    pattern: /accepts? only TLS|speaks TLS, but/,
    isRejection: true,
    advice:
      "If the cluster uses TLS, pass --certs DIR or set KV_CERTS; for a shared secret, --secret-file FILE or KV_SECRET. Otherwise check that the port is correct",
    peerAdvice: "Enable TLS (certificates or a secret) on all nodes, or disable it on all nodes",
  },
  {
    pattern: /does the server speak TLS/,
    isRejection: true,
    advice:
      "If the cluster does not use TLS, omit --certs and unset KV_CERTS, and likewise --secret-file and KV_SECRET. Otherwise check that the port is correct",
    peerAdvice: "Enable TLS (certificates or a secret) on all nodes, or disable it on all nodes",
  },
  {
    pattern: /upgrade its binary|handshake version mismatch/,
    isRejection: true,
    advice: 'Upgrade the node that runs the older software (see "mprpc docs upgrading")',
  },
  {
    pattern: /cluster key/,
    isRejection: true,
    advice:
      "Use the same cluster key on all nodes: compare their cluster.key files (--cluster-key)",
  },
  {
    pattern: /config file|member lists differ|are both node|is not a known member/,
    isRejection: true,
    advice: sameConfigAdvice,
  },
  {
    pattern: /wrong user or password|login is no longer valid/,
    isRejection: true,
    advice: "Check the username and password (--login, or KV_USER and KV_PASSWORD)",
  },
  {
    pattern: /speaks HTTP|violated the protocol|failed to decode|unknown service|no method/,
    isRejection: true,
    advice: "Check that the address uses the node's RPC port, not its admin or etcd port",
  },
  {
    pattern: /ENOTFOUND|EAI_AGAIN/,
    isRejection: false,
    advice: "Check that the hostname is correct and resolves",
  },
  {
    pattern: /ECONNREFUSED|connection refused/,
    isRejection: false,
    advice:
      "No server is listening at this address. Check that the host and port are correct, the node is running, and no firewall is blocking the connection",
  },
];

const unknownCause: ConnectionCause = {
  pattern: /^/,
  isRejection: false,
  advice:
    "Check that the host and port are correct, firewalls allow traffic in both directions, and the process is not paused or overloaded",
};

/** Classifies `problems` and returns the most specific cause, along with the message that matched it. */
export function findCause(problems: readonly string[]): ConnectionCause & { problem: string } {
  for (const cause of causes) {
    const problem = problems.find((text) => cause.pattern.test(text));
    if (problem !== undefined) return { ...cause, problem };
  }
  return { ...unknownCause, problem: problems[0] ?? "no response" };
}
