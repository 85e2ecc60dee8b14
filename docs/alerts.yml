# Alerts for a cluster, for Prometheus: name this file under rule_files. docs/guides/operating.md explains the metrics.
# `mprpc_finding` says what is wrong. Nearly always all nodes see the same, so `max` leaves one alert for each thing.
# The page and "mprpc doctor" say why, and what to do.
groups:
  - name: mprpc
    rules:
      # All other alerts need a node that tells. This one is for jobs that have had nodes within the last week.
      - alert: MprpcNoNodeAnswers
        expr: max by (job) (up) == 0 and on (job) max_over_time(mprpc_voters[1w])
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: No node of the cluster answers Prometheus.

      - alert: MprpcNoLeader
        expr: max by (job) (mprpc_has_leader) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: The cluster has no leader, and answers no requests.

      - alert: MprpcNodeDown
        # Half of the nodes must say so, because one that is cut off takes all others for dead.
        expr: |
          count by (job, member) (mprpc_finding{finding="node-down"})
            >= on (job) group_left () count by (job) (mprpc_voters) / 2
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: Node {{ $labels.member }} does not answer.

      - alert: MprpcNoSpareNode
        expr: max by (job) (mprpc_fault_tolerance) == 0 and max by (job) (mprpc_voters) > 2
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The cluster stops when one more node fails.

      - alert: MprpcNodeBehind
        expr: max by (job, member) (mprpc_finding{finding=~"node-behind|node-cut-off|node-joining|node-stalled"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Node {{ $labels.member }} does not keep up with the leader, or can't reach it.

      - alert: MprpcLinksBroken
        expr: max by (job) (mprpc_finding{finding="links-broken"}) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: Some nodes are running but can't reach each other.

      - alert: MprpcDiskFull
        expr: max by (job, member) (mprpc_finding{finding="disk-full"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The disk of node {{ $labels.member }} is full.

      - alert: MprpcDiskSlow
        expr: max by (job, member) (mprpc_finding{finding="disk-slow"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The disk of node {{ $labels.member }} is slow.

      - alert: MprpcDataFull
        expr: max by (job) (mprpc_finding{finding="data-full"}) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: Storage is full or nearly full. At the limit, writes that add data are rejected.

      # Without "for": after a minority has rebuilt itself, the finding is gone, and somebody should still hear of it.
      - alert: MprpcDataDiffers
        expr: max by (job) (mprpc_finding{finding="replicas-differ"}) > 0
        labels: { severity: critical }
        annotations:
          summary: The nodes have different data. "mprpc doctor" says which, and what to do.

      - alert: MprpcBackupFailed
        expr: max by (job, member) (mprpc_finding{finding="backup-failed"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The last scheduled backup of node {{ $labels.member }} has failed.

      - alert: MprpcConnectionsFull
        expr: max by (job, member) (mprpc_finding{finding="connections-full"}) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: Node {{ $labels.member }} has nearly as many connections as it takes.

      - alert: MprpcOverload
        expr: max by (job, member) (mprpc_finding{finding=~"client-flood|node-busy"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Node {{ $labels.member }} has more work than it can do. "mprpc top" shows who sends it.

      - alert: MprpcManyElections
        expr: max by (job) (mprpc_finding{finding="many-elections"}) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: Elections are frequent, and requests wait meanwhile.

      - alert: MprpcClockSkew
        expr: max by (job, member) (mprpc_finding{finding="clock-skew"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The clocks of the nodes disagree. "mprpc doctor" shows which, and by how much.

      - alert: MprpcWatcherStalled
        expr: max by (job, member) (mprpc_finding{finding="watcher-stalled"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: A client of node {{ $labels.member }} has stopped reading the events of its watch.

      # Long enough for a rolling upgrade to finish.
      - alert: MprpcMixedVersions
        expr: max by (job) (mprpc_finding{finding="mixed-versions"}) > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: The nodes run different software versions.

      - alert: MprpcCertificateExpired
        expr: max by (job, member) (mprpc_finding{finding="certificate-expired"}) > 0
        labels: { severity: critical }
        annotations:
          summary: A certificate of node {{ $labels.member }} has expired. Nobody can connect to it.

      - alert: MprpcCertificateEnds
        expr: max by (job, member) (mprpc_finding{finding=~"certificate-ends|certificate-unreadable"}) > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: A certificate of node {{ $labels.member }} ends soon, or its new files are broken.
