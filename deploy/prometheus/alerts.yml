# The rules take the targets with the same `job`, `namespace` and `app` for one cluster. The last two may be missing.
groups:
  # Page the operator on call.
  - name: cluster-page
    rules:
      - alert: ClusterWithoutMajority
        # Fires when at most half of the members are ready, and at most half of the job's targets.
        # Pods that were scaled away may stay `failed`, but they are no longer targets.
        expr: |
          sum by (job, namespace, app) (cluster_ready)
            <= 0.5 * max by (job, namespace, app) (sum without (state) (cluster_members{state!="left"}))
          unless sum by (job, namespace, app) (cluster_ready) > 0.5 * count by (job, namespace, app) (up)
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.job }}: no majority (nodes that are ready: {{ $value }})"
          description: Whatever needs a majority, such as a consensus protocol, has stopped.
          action: >-
            Start the nodes that are down. On each node that runs, `cluster health` says why it is not ready.

      - alert: ClusterVotersWithoutMajority
        # Fires when no node reaches a majority of the voters, and there were voters in the last hour.
        # Voters that have all gone export nothing, so the last hour tells that there were some.
        expr: |
          count by (job, namespace, app) (max_over_time(cluster_voters[1h]) > 0)
          unless count by (job, namespace, app) (cluster_voters_answering > 0.5 * cluster_voters)
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.job }}: no node reaches a majority of the voters"
          description: No lock is granted and no node leads. Jobs that held a lock have been ended.
          action: >-
            `cluster leaders` on a voter names the missing ones: start them. If they are gone for good, follow "Lose the
            majority" in docs/operations/voters.md.

      - alert: ClusterSplit
        # Fires when some node sees fewer members alive than there are live nodes.
        expr: |
          count by (job, namespace, app) (cluster_live == 1)
            > min by (job, namespace, app) (cluster_members{state="alive"})
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} nodes run, but do not all see each other"
          description: >-
            The network is partitioned, or a node cannot join. Each side goes on alone, and may accept writes.
          action: >-
            `cluster members` on several nodes shows who does not see whom. Once UDP and TCP pass between them on the
            cluster's port, they merge without help. Nodes that have never met need `--discover` or `--join`.

      - alert: ClusterStoreWentBack
        # Fires when an owner of durable state has found acknowledged commits missing from its database in the last hour.
        expr: sum by (job, namespace, app, group) (increase(cluster_durable_store_regressions_total[1h])) > 0
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.job }}: the store of {{ $labels.group }} has lost commits"
          description: Requests that were answered are undone, and repeats of them are applied again.
          action: Find the restore or the fail-over of the database, and check its data against your callers' records.

      - alert: ClusterStoreFailing
        # Fires when calls to the database of durable state keep failing or timing out.
        expr: sum by (job, namespace, app, group) (increase(cluster_durable_store_errors_total[2m])) > 0
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.job }}: calls to the store of {{ $labels.group }} fail"
          description: Requests wait or fail, and messages and timers may not run.
          action: "`cluster doctor` names the call and its error. See the database, and its locks."

      - alert: ClusterStoreSlow
        # Fires when commits of durable state take a second or more on average.
        expr: |
          sum by (job, namespace, app, group) (rate(cluster_durable_commit_seconds_total[5m]))
            / sum by (job, namespace, app, group) (rate(cluster_durable_commits_total[5m])) >= 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.job }}: the store of {{ $labels.group }} is slow"
          description: Every request waits for one or two commits.
          action: See the database's load, its locks, its disk and any standby.

      - alert: ClusterDurableRequestsFailing
        # Fires when requests to durable state keep failing in their handler, or on a state that cannot be read.
        expr: sum by (job, namespace, app, group) (increase(cluster_durable_requests_failed_total[5m])) > 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.job }}: requests to {{ $labels.group }} fail"
          description: Their callers get errors, and the stored state is untouched.
          action: "`cluster doctor`, asked as an operator, names the key and the error. Correct the program."

      - alert: ClusterStoredMessagesStuck
        # Fires when messages or timers of durable state keep failing, or are over a minute late.
        # A running handler adds nothing to the queue lag.
        expr: |
          sum by (job, namespace, app, group) (increase(cluster_durable_messages_failed_total[5m])) > 0
          or max by (job, namespace, app, group) (max_over_time(cluster_durable_queue_lag_seconds[5m])) > 60
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.job }}: messages of {{ $labels.group }} are not applied"
          description: They are kept, and tried again.
          action: "`cluster durable messages {{ $labels.group }} --failing` or `--due` lists them. Correct the handler, or drop a message."

      - alert: ClusterShardsUnowned
        # Fires when no node sees an owner for every shard of a group that existed in the last hour.
        # A group whose members have all gone is not exported, so the last hour tells that there was one.
        expr: |
          count by (job, namespace, app, group) (max_over_time(cluster_shards_unowned[1h]))
          unless count by (job, namespace, app, group) (cluster_shards_unowned == 0)
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.job }}: shards of {{ $labels.group }} have no owner"
          description: Requests for their keys fail.
          action: >-
            `cluster health` on any node says why. If it does not name the group, no member serves it: start one, or
            silence this for an hour if the group was retired.

      - alert: ClusterCertificateExpires
        # Fires when a certificate is in the last twentieth of its life.
        # Some certificates last an hour, some a year.
        expr: cluster_certificate_seconds < 0.05 * cluster_certificate_span_seconds
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.node }}: its certificate expires in {{ $value | humanizeDuration }}"
          description: After that the node can open no new links, and messages to and from it fail.
          action: >-
            `cluster health` on the node says why it is not renewed. Replace the file: the agent reads it within 30 s.

      - alert: ClusterNotSeen
        # Fires when no node's metrics arrive.
        # With several clusters, write one rule for each: absent(cluster_live{job="..."}).
        expr: absent(cluster_live)
        for: 2m
        labels: { severity: page }
        annotations:
          summary: Prometheus gets metrics from no agent
          description: All agents are down, or Prometheus cannot reach them. No other alert in this file can fire.
          action: Check the targets in Prometheus, then `cluster health` on a node.

  # These can wait until the next day.
  - name: cluster-ticket
    rules:
      - alert: ClusterMemberFailed
        # Fires when some node lists a failed member.
        expr: max by (job, namespace, app) (cluster_members{state="failed"}) > 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.job }}: failed members: {{ $value }}"
          description: They crashed, or the others cannot reach them. The cluster works without them.
          action: >-
            `cluster members` names them, `cluster explain NODE` says what happened. Start them again. `cluster forget NODE`
            takes out one that will not return.

      - alert: ClusterVoterMissing
        # Fires when some node gets no vote from one of the voters.
        expr: max by (job, namespace, app) (cluster_voters - cluster_voters_answering) > 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.job }}: voters that do not answer: {{ $value }}"
          description: Locks stop once half of the voters are missing.
          action: >-
            `cluster health` on a voter names them. Start them, or follow "Replace a voter" in docs/operations/voters.md.

      - alert: ClusterNodeNotReady
        # Fires when a node is not ready.
        expr: cluster_ready == 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.node }} runs, but is not ready"
          description: It does not take part in its cluster and should get no work.
          action: "`cluster health` on the node says why."

      - alert: ClusterCallsStuck
        # Fires when a node's messages or requests make no progress on some channel.
        expr: sum without (what) (cluster_stuck) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.node }}: messages or requests make no progress"
          description: A handler does not return, or a member does not answer on a channel.
          action: "`cluster health` on the node names the member and the channel."

      - alert: ClusterShardsDisputed
        # Fires when some nodes see shards of a group without an owner, and others do not.
        # An owner that hangs cannot withdraw its announcement, and only the voters know that its leases have ended.
        expr: |
          count by (job, namespace, app, group) (cluster_shards_unowned > 0)
            and on (job, namespace, app, group) cluster_shards_unowned == 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.job }}: nodes that see shards of {{ $labels.group }} without an owner: {{ $value }}"
          description: An owner's application hangs, or a node is cut off. Requests for those shards may fail.
          action: "`cluster health` on a voter names an owner that has lost its leases: restart it. Otherwise run `cluster doctor`."

      - alert: ClusterCertificateNotRenewed
        # Fires when a certificate for more than two weeks is in its last week, or a renewal has failed in the last hour.
        # A certificate that lasts less than two weeks is renewed automatically.
        expr: |
          cluster_certificate_seconds < 7 * 86400 and cluster_certificate_span_seconds > 14 * 86400
          or increase(cluster_certificate_renewal_failures_total[1h]) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.node }}: its certificate is not renewed"
          description: It expires within a week, or the files that should replace it are unusable.
          action: >-
            `cluster health` on the node says which. If the certificate came from `cluster pki`, run
            `cluster pki issue DIR --name {{ $labels.node }}` and copy the new one to the node.

      - alert: ClusterMessagesLost
        # Fires when a node's messages are dropped, expire or are rejected.
        expr: sum without (outcome) (rate(cluster_messages_total{outcome=~"dropped|expired|rejected"}[5m])) > 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.node }} loses {{ $value | humanize }} messages a second"
          description: They wait for a member that does not answer or is too slow, until the queue is full or they expire.
          action: >-
            Run `cluster explain` for the other members: the line `messages` says which one it is, and why.

      - alert: ClusterNodeOverloaded
        # Fires when a quota throttles a node for over a tenth of the time, or its local health is above 3.
        expr: rate(cluster_cpu_withheld_seconds_total[5m]) > 0.1 or cluster_local_health > 3
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.node }} gets too little CPU"
          description: Its quota throttles it, or it runs so late that it does not trust its own judgement. The others may declare it failed.
          action: Raise its CPU limit, or move other work off its machine.

      - alert: ClusterLinksDown
        # Fires when a node lacks some of its control links.
        expr: cluster_links_up < cluster_links_wanted
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.node }} has only {{ $value }} of the control links it needs"
          description: It cannot reach some members that are alive for others.
          action: "`cluster doctor` names the paths. UDP must pass on the cluster's port."

      - alert: ClusterFalseClaims
        # Fires when a node has received forged or malformed gossip in the last hour.
        expr: increase(cluster_claims_forged_total[1h]) + increase(cluster_gossip_malformed_total[1h]) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.node }} received forged or malformed gossip"
          description: A member lies or has a bug. The node ignored what it said.
          action: >-
            `cluster health` names a member that keeps doing it. If it is compromised, revoke it with `cluster pki revoke`.

      - alert: ClusterHandlerPanicked
        # Fires when a handler has panicked in the last hour.
        expr: increase(cluster_handled_total{what="panicked"}[1h]) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.node }}: a handler of the application panicked"
          description: The message or request failed. The node keeps running.
          action: The node's log says where. Fix the handler.
