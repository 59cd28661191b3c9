# `promtool test rules alerts_test.yml`. Each test gives metrics, and lists the alerts that they raise.
rule_files: [alerts.yml]
evaluation_interval: 1m

tests:
  - name: a healthy cluster
    interval: 1m
    input_series:
      - { series: 'cluster_live{job="db",node="a"}', values: 1x60 }
      - { series: 'cluster_live{job="db",node="b"}', values: 1x60 }
      - { series: 'cluster_ready{job="db",node="a"}', values: 1x60 }
      - { series: 'cluster_ready{job="db",node="b"}', values: 1x60 }
      - { series: 'cluster_members{job="db",node="a",state="alive"}', values: 2x60 }
      - { series: 'cluster_members{job="db",node="b",state="alive"}', values: 2x60 }
      - { series: 'cluster_members{job="db",node="a",state="failed"}', values: 0x60 }
      - { series: 'cluster_members{job="db",node="a",state="left"}', values: 5x60 }
      - { series: 'cluster_local_health{job="db",node="a"}', values: 1x60 }
      - { series: 'cluster_cpu_withheld_seconds_total{job="db",node="a"}', values: 0+1x60 }
      - { series: 'cluster_links_up{job="db",node="a"}', values: 1x60 }
      - { series: 'cluster_links_wanted{job="db",node="a"}', values: 1x60 }
      - { series: 'cluster_messages_total{job="db",node="a",outcome="delivered"}', values: 0+60x60 }
      - { series: 'cluster_messages_total{job="db",node="a",outcome="dropped"}', values: 7x60 }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 1h, exp_samples: [] }

  - name: one of three crashes and stays away
    interval: 1m
    input_series:
      - { series: 'cluster_live{job="db",node="a"}', values: 1x20 }
      - { series: 'cluster_live{job="db",node="b"}', values: 1x20 }
      - { series: 'cluster_live{job="db",node="c"}', values: 1 1 stale }
      - { series: 'cluster_ready{job="db",node="a"}', values: 1x20 }
      - { series: 'cluster_ready{job="db",node="b"}', values: 1x20 }
      - { series: 'cluster_ready{job="db",node="c"}', values: 1 1 stale }
      - { series: 'cluster_members{job="db",node="a",state="alive"}', values: 3 3 2x18 }
      - { series: 'cluster_members{job="db",node="b",state="alive"}', values: 3 3 2x18 }
      - { series: 'cluster_members{job="db",node="a",state="failed"}', values: 0 0 1x18 }
      - { series: 'cluster_members{job="db",node="b",state="failed"}', values: 0 0 1x18 }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 11m, exp_samples: [] }
      - expr: ALERTS
        eval_time: 12m
        exp_samples:
          - { labels: 'ALERTS{alertname="ClusterMemberFailed",alertstate="firing",job="db",severity="ticket"}', value: 1 }

  - name: two of three crash
    interval: 1m
    input_series:
      - { series: 'cluster_live{job="db",node="a"}', values: 1x9 }
      - { series: 'cluster_ready{job="db",node="a"}', values: 1 1 0x7 }
      - { series: 'cluster_members{job="db",node="a",state="alive"}', values: 3 3 1x7 }
      - { series: 'cluster_members{job="db",node="a",state="failed"}', values: 0 0 2x7 }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 5m
        exp_samples:
          - { labels: 'ALERTS{alertname="ClusterWithoutMajority",alertstate="firing",job="db",severity="page"}', value: 1 }

  - name: a partition into equal halves, beside a healthy cluster
    interval: 1m
    input_series:
      - { series: 'cluster_live{job="db",node="a"}', values: 1x9 }
      - { series: 'cluster_live{job="db",node="b"}', values: 1x9 }
      - { series: 'cluster_live{job="db",node="c"}', values: 1x9 }
      - { series: 'cluster_live{job="db",node="d"}', values: 1x9 }
      - { series: 'cluster_members{job="db",node="a",state="alive"}', values: 4 4 2x7 }
      - { series: 'cluster_members{job="db",node="b",state="alive"}', values: 4 4 2x7 }
      - { series: 'cluster_members{job="db",node="c",state="alive"}', values: 4 4 2x7 }
      - { series: 'cluster_members{job="db",node="d",state="alive"}', values: 4 4 2x7 }
      - { series: 'cluster_live{job="queue",node="x"}', values: 1x9 }
      - { series: 'cluster_members{job="queue",node="x",state="alive"}', values: 1x9 }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 3m, exp_samples: [] }
      - expr: ALERTS
        eval_time: 4m
        exp_samples:
          - { labels: 'ALERTS{alertname="ClusterSplit",alertstate="firing",job="db",severity="page"}', value: 1 }

  - name: one job scrapes three services, of which one loses its shards
    interval: 1m
    input_series:
      - { series: 'cluster_live{job="pods",namespace="prod",app="shop"}', values: 1x20 }
      - { series: 'cluster_members{job="pods",namespace="prod",app="shop",state="alive"}', values: 1x20 }
      - { series: 'cluster_shards_unowned{job="pods",namespace="prod",app="shop",group="accounts"}', values: 0x4 32x15 }
      - { series: 'cluster_live{job="pods",namespace="prod",app="bank"}', values: 1x20 }
      - { series: 'cluster_members{job="pods",namespace="prod",app="bank",state="alive"}', values: 1x20 }
      - { series: 'cluster_shards_unowned{job="pods",namespace="prod",app="bank",group="accounts"}', values: 0x20 }
      - { series: 'cluster_live{job="pods",namespace="staging",app="shop"}', values: 1x20 }
      - { series: 'cluster_members{job="pods",namespace="staging",app="shop",state="alive"}', values: 1x20 }
      - { series: 'cluster_shards_unowned{job="pods",namespace="staging",app="shop",group="accounts"}', values: 0x20 }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 4m, exp_samples: [] }
      - expr: count by (alertname, namespace, app) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="ClusterShardsUnowned",namespace="prod",app="shop"}', value: 1 }

  - name: no metrics at all
    interval: 1m
    input_series: []
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 3m
        exp_samples:
          - { labels: 'ALERTS{alertname="ClusterNotSeen",alertstate="firing",severity="page"}', value: 1 }

  - name: a certificate of 90 days (a) and one of a day (b) are not renewed, another of a day is renewed late (c)
    interval: 1m
    input_series:
      - { series: 'cluster_live{job="db",node="a"}', values: 1x1440 }
      - { series: 'cluster_certificate_seconds{job="db",node="a"}', values: 626400-60x1440 }
      - { series: 'cluster_certificate_seconds{job="db",node="b"}', values: 86400-60x1440 }
      - { series: 'cluster_certificate_seconds{job="db",node="c"}', values: 86400-60x1320 86400-60x120 }
      - { series: 'cluster_certificate_span_seconds{job="db",node="a"}', values: 7776000x1440 }
      - { series: 'cluster_certificate_span_seconds{job="db",node="b"}', values: 86400x1440 }
      - { series: 'cluster_certificate_span_seconds{job="db",node="c"}', values: 86400x1440 }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 5h, exp_samples: [] }
      - expr: ALERTS
        eval_time: 23h30m
        exp_samples:
          - { labels: 'ALERTS{alertname="ClusterCertificateNotRenewed",alertstate="firing",job="db",node="a",severity="ticket"}', value: 1 }
          - { labels: 'ALERTS{alertname="ClusterCertificateExpires",alertstate="firing",job="db",node="b",severity="page"}', value: 1 }

  - name: a certificate of a year is replaced by those of a day, which are renewed (a) or not (b)
    interval: 1m
    input_series:
      - { series: 'cluster_live{job="db",node="a"}', values: 1x1600 }
      - { series: 'cluster_certificate_seconds{job="db",node="a"}', values: 31536000-60x119 86400-60x959 86400-60x520 }
      - { series: 'cluster_certificate_span_seconds{job="db",node="a"}', values: 31536000x119 86400x1480 }
      - { series: 'cluster_certificate_seconds{job="db",node="b"}', values: 31536000-60x119 86400-60x1440 }
      - { series: 'cluster_certificate_span_seconds{job="db",node="b"}', values: 31536000x119 86400x1440 }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 17h, exp_samples: [] }
      - expr: ALERTS
        eval_time: 25h30m
        exp_samples:
          - { labels: 'ALERTS{alertname="ClusterCertificateExpires",alertstate="firing",job="db",node="b",severity="page"}', value: 1 }

  - name: half of the pods are scaled away (db), or have crashed (queue)
    interval: 1m
    input_series:
      - { series: 'up{job="db",instance="a"}', values: 1x9 }
      - { series: 'cluster_live{job="db",instance="a"}', values: 1x9 }
      - { series: 'cluster_ready{job="db",instance="a"}', values: 1x9 }
      - { series: 'cluster_members{job="db",instance="a",state="alive"}', values: 1x9 }
      - { series: 'cluster_members{job="db",instance="a",state="failed"}', values: 1x9 }
      - { series: 'up{job="queue",instance="a"}', values: 1x9 }
      - { series: 'up{job="queue",instance="b"}', values: 0x9 }
      - { series: 'cluster_ready{job="queue",instance="a"}', values: 1x9 }
      - { series: 'cluster_members{job="queue",instance="a",state="alive"}', values: 1x9 }
      - { series: 'cluster_members{job="queue",instance="a",state="failed"}', values: 1x9 }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 5m
        exp_samples:
          - { labels: 'ALERTS{alertname="ClusterWithoutMajority",alertstate="firing",job="queue",severity="page"}', value: 1 }

  - name: the label `node` is the machine, which has both pods
    interval: 1m
    input_series:
      - { series: 'cluster_live{job="db",instance="a",node="m"}', values: 1x9 }
      - { series: 'cluster_live{job="db",instance="b",node="m"}', values: 1x9 }
      - { series: 'cluster_ready{job="db",instance="a",node="m"}', values: 1x9 }
      - { series: 'cluster_ready{job="db",instance="b",node="m"}', values: 1x9 }
      - { series: 'cluster_members{job="db",instance="a",node="m",state="alive"}', values: 2x9 }
      - { series: 'cluster_members{job="db",instance="b",node="m",state="alive"}', values: 2x9 }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 5m, exp_samples: [] }

  - name: shards move, lack an owner, lose all their members, or only seem unowned to one node
    interval: 1m
    input_series:
      - { series: 'cluster_live{job="db",node="a"}', values: 1x10 }
      - { series: 'cluster_shards_unowned{job="db",node="a",group="moving"}', values: 0x7 9 0 9 }
      - { series: 'cluster_shards_unowned{job="db",node="a",group="stuck"}', values: 0x4 1x5 }
      - { series: 'cluster_shards_unowned{job="db",node="a",group="gone"}', values: 0x4 stale }
      - { series: 'cluster_shards_unowned{job="db",node="a",group="well"}', values: 0x10 }
      - { series: 'cluster_shards_unowned{job="db",node="b",group="well"}', values: 9x10 }
    promql_expr_test:
      - expr: count by (alertname, group) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="ClusterShardsUnowned",group="stuck"}', value: 1 }
          - { labels: '{alertname="ClusterShardsUnowned",group="gone"}', value: 1 }
          - { labels: '{alertname="ClusterShardsDisputed",group="well"}', value: 1 }

  - name: a node with every other problem
    interval: 1m
    input_series:
      - { series: 'cluster_live{job="db",node="a"}', values: 1x30 }
      - { series: 'cluster_ready{job="db",node="a"}', values: 0x30 }
      - { series: 'cluster_certificate_renewal_failures_total{job="db",node="a"}', values: 0x9 1x20 }
      - { series: 'cluster_messages_total{job="db",node="a",outcome="expired"}', values: 0+1x30 }
      - { series: 'cluster_cpu_withheld_seconds_total{job="db",node="a"}', values: 0+30x30 }
      - { series: 'cluster_local_health{job="db",node="b"}', values: 5x30 }
      - { series: 'cluster_links_up{job="db",node="a"}', values: 1x30 }
      - { series: 'cluster_links_wanted{job="db",node="a"}', values: 2x30 }
      - { series: 'cluster_claims_forged_total{job="db",node="a"}', values: 0x9 1x20 }
      - { series: 'cluster_gossip_malformed_total{job="db",node="a"}', values: 0x30 }
      - { series: 'cluster_handled_total{job="db",node="a",what="panicked"}', values: 0x9 1x20 }
      - { series: 'cluster_stuck{job="db",node="a",what="incoming_messages"}', values: 0x9 1x20 }
    promql_expr_test:
      - expr: count by (alertname, node) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="ClusterNodeNotReady",node="a"}', value: 1 }
          - { labels: '{alertname="ClusterCertificateNotRenewed",node="a"}', value: 1 }
          - { labels: '{alertname="ClusterMessagesLost",node="a"}', value: 1 }
          - { labels: '{alertname="ClusterNodeOverloaded",node="a"}', value: 1 }
          - { labels: '{alertname="ClusterNodeOverloaded",node="b"}', value: 1 }
          - { labels: '{alertname="ClusterLinksDown",node="a"}', value: 1 }
          - { labels: '{alertname="ClusterFalseClaims",node="a"}', value: 1 }
          - { labels: '{alertname="ClusterHandlerPanicked",node="a"}', value: 1 }
          - { labels: '{alertname="ClusterCallsStuck",node="a"}', value: 1 }

  - name: of three voters one goes, then another, then the last, while other members stay
    interval: 1m
    input_series:
      - { series: 'cluster_live{job="db",node="d"}', values: 1x40 }
      - { series: 'cluster_voters{job="db",node="a"}', values: 3x29 stale }
      - { series: 'cluster_voters_answering{job="db",node="a"}', values: 3x4 2x14 1x9 stale }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 4m, exp_samples: [] }
      - expr: ALERTS
        eval_time: 19m
        exp_samples:
          - { labels: 'ALERTS{alertname="ClusterVoterMissing",alertstate="firing",job="db",severity="ticket"}', value: 1 }
      - expr: ALERTS{severity="page"}
        eval_time: 21m
        exp_samples: &without_majority
          - { labels: 'ALERTS{alertname="ClusterVotersWithoutMajority",alertstate="firing",job="db",severity="page"}', value: 1 }
      - { expr: ALERTS, eval_time: 40m, exp_samples: *without_majority }

  - name: a store fails once or for good, or is slow
    interval: 1m
    input_series:
      - { series: 'cluster_live{job="db",node="a"}', values: 1x20 }
      - { series: 'cluster_durable_store_errors_total{job="db",node="a",group="once"}', values: 0x17 1x2 }
      - { series: 'cluster_durable_store_errors_total{job="db",node="a",group="always"}', values: 0+30x20 }
      - { series: 'cluster_durable_commits_total{job="db",node="a",group="slow"}', values: 0+20x20 }
      - { series: 'cluster_durable_commit_seconds_total{job="db",node="a",group="slow"}', values: 0+60x20 }
      - { series: 'cluster_durable_commits_total{job="db",node="a",group="busy"}', values: 0+6000x20 }
      - { series: 'cluster_durable_commit_seconds_total{job="db",node="a",group="busy"}', values: 0+60x20 }
      - { series: 'cluster_durable_commits_total{job="db",node="a",group="drained"}', values: 5x20 }
      - { series: 'cluster_durable_commit_seconds_total{job="db",node="a",group="drained"}', values: 9x20 }
    promql_expr_test:
      - expr: count by (alertname, group) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="ClusterStoreFailing",group="always"}', value: 1 }
          - { labels: '{alertname="ClusterStoreSlow",group="slow"}', value: 1 }

  - name: a store goes back, and requests or messages fail once, fail for ever or are late
    interval: 1m
    input_series:
      - { series: 'cluster_live{job="db",node="a"}', values: 1x20 }
      - { series: 'cluster_durable_store_regressions_total{job="db",node="a",group="restored"}', values: 0x4 3x15 }
      - { series: 'cluster_durable_messages_failed_total{job="db",node="a",group="once"}', values: 0x17 1x2 }
      - { series: 'cluster_durable_messages_failed_total{job="db",node="a",group="always"}', values: 0+1x20 }
      - { series: 'cluster_durable_requests_failed_total{job="db",node="a",group="once"}', values: 0x17 1x2 }
      - { series: 'cluster_durable_requests_failed_total{job="db",node="a",group="always"}', values: 0+1x20 }
      - { series: 'cluster_durable_queue_lag_seconds{job="db",node="a",group="late"}', values: 0+30x20 }
      - { series: 'cluster_durable_queue_lag_seconds{job="db",node="b",group="late"}', values: 0x20 }
      - { series: 'cluster_durable_message_lag_seconds{job="db",node="a",group="long call"}', values: 0+60x20 }
      - { series: 'cluster_durable_queue_lag_seconds{job="db",node="a",group="long call"}', values: 0x20 }
      - { series: 'cluster_durable_message_lag_seconds{job="db",node="a",group="queued"}', values: 0+60x20 }
      - { series: 'cluster_durable_queue_lag_seconds{job="db",node="a",group="queued"}', values: 0+30x20 }
    promql_expr_test:
      - expr: count by (alertname, group) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="ClusterDurableRequestsFailing",group="always"}', value: 1 }
          - { labels: '{alertname="ClusterStoreWentBack",group="restored"}', value: 1 }
          - { labels: '{alertname="ClusterStoredMessagesStuck",group="always"}', value: 1 }
          - { labels: '{alertname="ClusterStoredMessagesStuck",group="late"}', value: 1 }
          - { labels: '{alertname="ClusterStoredMessagesStuck",group="queued"}', value: 1 }
