# One case for each alert: it fires for what is wrong, and only for that. tests/metrics/test_alerts.py takes each alert's series away.
rule_files: ["alerts.yml"]
evaluation_interval: 30s
tests:
  - interval: 30s
    input_series:
      - {series: 'up{job="walrusmq", instance="one"}', values: "1x40"}
      - {series: 'up{job="walrusmq", instance="two"}', values: "0x40"}
      - {series: 'up{job="walrusmq-cluster", instance="two"}', values: "0x40"}
      - {series: 'walrus_ready{instance="one"}', values: "1x40"}
      - {series: 'walrus_ready{instance="two"}', values: "0x40"}
      - {series: 'walrus_topic_segments{state="sealed", topic="orders"}', values: "7x40"}
      - {series: 'walrus_topic_segments{state="unavailable", topic="orders"}', values: "3x40"}
      - {series: 'walrus_topic_segments{state="unavailable", topic="clicks"}', values: "0x40"}
      - {series: 'walrus_failed_writes_total{instance="one"}', values: "0x40"}
      - {series: 'walrus_failed_fsyncs_total{instance="one"}', values: "0x40"}
      - {series: 'walrus_failed_writes_total{instance="two"}', values: "0+1x40"}
      - {series: 'walrus_failed_fsyncs_total{instance="two"}', values: "0x40"}
      - {series: 'walrus_disk_free_bytes{instance="one"}', values: "5e8x40"}
      - {series: 'walrus_disk_size_bytes{instance="one"}', values: "1e9x40"}
      - {series: 'walrus_disk_free_bytes{instance="two"}', values: "5e7x40"}
      - {series: 'walrus_disk_size_bytes{instance="two"}', values: "1e9x40"}
      - {series: 'walrus_consumergroup_lag_seconds{consumergroup="billing", topic="orders"}', values: "2x40"}
      - {series: 'walrus_consumergroup_lag_seconds{consumergroup="search", topic="orders"}', values: "600x40"}
      - {series: 'walrus_transaction_open_seconds{transactional_id="quick"}', values: "5x40"}
      - {series: 'walrus_transaction_open_seconds{transactional_id="stuck"}', values: "0+30x40"}
      - {series: 'walrus_event_loop_lag_max_seconds{instance="one"}', values: "0.01x40"}
      - {series: 'walrus_event_loop_lag_max_seconds{instance="two"}', values: "2x40"}
      - {series: 'walrus_raft_leader{instance="one"}', values: "1x20 0x20"}
      - {series: 'walrus_raft_leader{instance="two"}', values: "0x40"}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples:
          - {labels: '{alertname="WalrusNodeDown"}', value: 1}
          - {labels: '{alertname="WalrusNodeNotReady"}', value: 1}
          - {labels: '{alertname="WalrusSegmentsUnavailable"}', value: 1}
          - {labels: '{alertname="WalrusDiskRefusesWrites"}', value: 1}
          - {labels: '{alertname="WalrusDiskAlmostFull"}', value: 1}
          - {labels: '{alertname="WalrusConsumerGroupBehind"}', value: 1}
          - {labels: '{alertname="WalrusNodeOverloaded"}', value: 1}
          - {labels: '{alertname="WalrusTransactionHoldsReadersBack"}', value: 1}
          - {labels: '{alertname="WalrusDiskFull"}', value: 1}
          - {labels: '{alertname="WalrusConsumerGroupFallingBehind"}', value: 1}
          - {labels: '{alertname="WalrusClusterMetricsMissing"}', value: 1}
      - expr: ALERTS{alertstate="firing", alertname="WalrusNoController"}
        eval_time: 15m
        exp_samples:
          - {labels: 'ALERTS{alertname="WalrusNoController", alertstate="firing", severity="critical"}', value: 1}
    alert_rule_test:
      - alertname: WalrusConsumerGroupBehind
        eval_time: 9m
        exp_alerts:
          - exp_labels: {severity: warning, consumergroup: search, topic: orders}
            exp_annotations:
              summary: "search is 10m 0s behind in orders."
              description: "`walrusmq doctor` says whether its consumers are stopped or stuck at a record, or a node is overloaded. Otherwise add consumers, or partitions if each has a consumer already."

  # Abandoned groups may be left out of the metrics. Running ones may not.
  - interval: 30s
    input_series:
      - &nodes_job {series: 'up{job="walrusmq", instance="any"}', values: "1x80"}
      - &cluster_job {series: 'up{job="walrusmq-cluster", instance="any"}', values: "1x80"}
      - {series: 'walrus_metrics_left_out{kind="groups"}', values: "500x40"}
      - {series: 'walrus_metrics_left_out{kind="running_groups"}', values: "0x20 3x20"}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 9m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 18m
        exp_samples:
          - {labels: '{alertname="WalrusGroupsWithoutMetrics"}', value: 1}

  # One bad job becomes a dead letter. Later all jobs fail. In the end, the letters are sent back.
  - interval: 1m
    input_series:
      - *nodes_job
      - *cluster_job
      - {series: 'walrus_share_failures_in_a_row{consumergroup="workers", topic="jobs"}', values: "5x4 40x4 0x9"}
      - {series: 'walrus_dead_letters_waiting{topic="dlq.share.jobs"}', values: "1x4 8x9 0x4"}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="WalrusDeadLettersWaiting"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="WalrusDeadLettersWaiting"}', value: 1}
          - {labels: '{alertname="WalrusQueueFailing"}', value: 1}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 17m
        exp_samples: []

  # Each node counts the whole cluster, and there is one alert for all of them.
  - interval: 30s
    input_series:
      - *nodes_job
      - *cluster_job
      - {series: 'walrus_partitions_without_leader{job="a", instance="one"}', values: "2x40"}
      - {series: 'walrus_partitions_without_leader{job="a", instance="two"}', values: "2x40"}
      - {series: 'walrus_partitions_under_min_isr{job="a", instance="one"}', values: "3x40"}
      - {series: 'walrus_partitions_under_min_isr{job="b", instance="three"}', values: "0x40"}
      - {series: 'walrus_partitions_under_replicated{job="a", instance="one"}', values: "0x40"}
      - {series: 'walrus_sealed_segments_under_replicated{job="a", instance="one"}', values: "70x40"}
      - {series: 'walrus_partitions_under_replicated{job="b", instance="three"}', values: "5x12 0x28"}
      - {series: 'walrus_sealed_segments_under_replicated{job="b", instance="three"}', values: "9x14 0x26"}
      - {series: 'walrus_damaged_copies_total{instance="one"}', values: "0x9 1x30"}
      - {series: 'walrus_damaged_copies_total{instance="two"}', values: "4x40"}
    promql_expr_test:
      - expr: sum without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="WalrusPartitionsWithoutLeader", job="a"}', value: 1}
          - {labels: '{alertname="WalrusPartitionsUnderMinIsr", job="a"}', value: 1}
          - {labels: '{alertname="WalrusCopiesMissing", job="a"}', value: 1}
          - {labels: '{alertname="WalrusDamagedCopies", instance="one"}', value: 1}

  # One disk hangs for two minutes.
  - interval: 30s
    input_series:
      - *nodes_job
      - *cluster_job
      - {series: 'walrus_disk_sick{instance="one", folder="/data", call=""}', values: "0x20"}
      - {series: 'walrus_disk_sick{instance="two", folder="/data", call=""}', values: "0x3 stale _x3 0x12"}
      - {series: 'walrus_disk_sick{instance="two", folder="/data", call="fdatasync"}', values: "_x4 1x3 stale"}
    alert_rule_test:
      - alertname: WalrusDiskSick
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, instance: two, folder: /data, call: fdatasync}
            exp_annotations:
              summary: "The disk of /data on two hangs or fails in fdatasync."
              description: "The node's log names the file. In a cluster the node steps aside, and it comes back once the disk works."
      - {alertname: WalrusDiskSick, eval_time: 6m, exp_alerts: []}

  # One disk has a bad minute, and another stays slow.
  - interval: 1m
    input_series:
      - *nodes_job
      - *cluster_job
      - {series: 'walrus_disk_sync_seconds{instance="one"}', values: "0.002x7 2 0.002x7"}
      - {series: 'walrus_disk_sync_seconds{instance="two"}', values: "0.002x2 0.5x12"}
    alert_rule_test:
      - alertname: WalrusDiskSlow
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, instance: two}
            exp_annotations:
              summary: "A sync on two takes 500ms."
              description: "Each record waits for a sync, and a failover for about ten. A cloud disk may have used up its credits."

  # One node comes back with records that the cluster has forgotten.
  - interval: 1m
    input_series:
      - *nodes_job
      - *cluster_job
      - {series: 'walrus_outvoted{instance="one"}', values: "0x5"}
      - {series: 'walrus_outvoted{instance="two"}', values: "0 1x4"}
    alert_rule_test:
      - alertname: WalrusRecordsForgotten
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, instance: two}
            exp_annotations:
              summary: "The cluster has gone back to an older state, and two has set newer records aside."
              description: "walrusmq doctor says where they are, and how to send them again."

  # One node stays without the authorizer. A listener is added to all nodes within five minutes.
  - interval: 1m
    input_series:
      - *nodes_job
      - *cluster_job
      - {series: 'walrus_nodes_differ{job="walrusmq", instance="one", capability="authorizer"}', values: "1x20"}
      - {series: 'walrus_nodes_differ{job="walrusmq", instance="one", capability="the listener SSL"}', values: "1x5 0x15"}
    alert_rule_test:
      - alertname: WalrusNodesDiffer
        eval_time: 17m
        exp_alerts:
          - exp_labels: {severity: warning, job: walrusmq, capability: authorizer}
            exp_annotations:
              summary: "The nodes differ in authorizer."
              description: "`walrusmq doctor` names the nodes, and `walrusmq node get` shows their settings."

  # The object store fails for one node, and only for a moment for the other.
  - interval: 1m
    input_series:
      - *nodes_job
      - *cluster_job
      - {series: 'walrus_store_failing{instance="one"}', values: "1x40"}
      - {series: 'walrus_store_failing{instance="two"}', values: "0x32 1x3 0x3"}
      - {series: 'walrus_store_backlog_bytes{job="a"}', values: "0+5000000000x40"}
      - {series: 'walrus_store_backlog_bytes{job="b"}', values: "0x30 20000000000x9"}
    promql_expr_test:
      - expr: sum without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 35m
        exp_samples:
          - {labels: '{alertname="WalrusObjectStoreFailing", instance="one"}', value: 1}
          - {labels: '{alertname="WalrusUploadsBehind", job="a"}', value: 1}

  # A restart wakes nobody, and nor do its failover and its repair.
  - interval: 15s
    input_series:
      - *nodes_job
      - *cluster_job
      - {series: 'up{job="walrusmq", instance="one"}', values: "1x3 0 1x20"}
      - {series: 'walrus_ready{instance="one"}', values: "1x3 stale 0 1x19"}
      - {series: 'walrus_raft_leader{instance="two"}', values: "1x3 0 1x20"}
      - {series: 'walrus_partitions_without_leader{instance="two"}', values: "0x3 4 0x20"}
      - {series: 'walrus_partitions_under_min_isr{instance="two"}', values: "0x3 4 0x20"}
      - {series: 'walrus_partitions_under_replicated{instance="two"}', values: "0x3 12x2 0x18"}
      - {series: 'walrus_sealed_segments_under_replicated{instance="two"}', values: "0x3 90x12 0x8"}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[5m])', eval_time: 5m, exp_samples: []}

  # Only the first cluster has records that are late.
  - interval: 1m
    input_series:
      - *nodes_job
      - *cluster_job
      - {series: 'walrus_store_unstored_age_seconds{job="a"}', values: "1300+60x10"}
      - {series: 'walrus_store_unstored_late{job="a"}', values: "1x10"}
      - {series: 'walrus_store_unstored_age_seconds{job="b"}', values: "0+60x10"}
      - {series: 'walrus_store_unstored_late{job="b"}', values: "0x10"}
    promql_expr_test:
      - expr: sum without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="WalrusRecordsNotStored", job="a"}', value: 1}

  # Only the controller of the first cluster is late.
  - interval: 1m
    input_series:
      - *nodes_job
      - *cluster_job
      - {series: 'walrus_store_snapshot_age_seconds{instance="one"}', values: "1000+60x10"}
      - {series: 'walrus_store_stale_partition_age_seconds{instance="one", topic="t", partition="0"}', values: "1000+60x10"}
      - {series: 'walrus_store_stale_partition_age_seconds{instance="two", topic="u", partition="0"}', values: "1000+60x10"}
      - {series: 'walrus_store_snapshot_late{instance="one"}', values: "1x10"}
      - {series: 'walrus_store_snapshot_age_seconds{instance="two"}', values: "1000+60x10"}
      - {series: 'walrus_store_snapshot_late{instance="two"}', values: "0x10"}
    promql_expr_test:
      - expr: sum without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="WalrusPartitionStaleInSnapshot", topic="t", partition="0"}', value: 1}
          - {labels: '{alertname="WalrusSnapshotTooOld"}', value: 1}

  # The test's clock starts at 0, so these certificates have 10 and 30 days left.
  - interval: 1m
    input_series:
      - *nodes_job
      - *cluster_job
      - {series: 'walrus_certificate_expiry_timestamp_seconds{instance="one", file="node.pem"}', values: "864000x10"}
      - {series: 'walrus_certificate_expiry_timestamp_seconds{instance="one", file="ca.pem"}', values: "2592000x10"}
      - {series: 'walrus_tls_files_refused{instance="one"}', values: "0x7 1 0 0"}
      - {series: 'walrus_tls_files_refused{instance="two"}', values: "1x10"}
    promql_expr_test:
      - expr: sum without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="WalrusCertificateExpiring", instance="one", file="node.pem"}', value: 1}
          - {labels: '{alertname="WalrusTlsFilesRefused", instance="two"}', value: 1}

  # A burst, a restart and a group's first minutes raise no alert.
  - interval: 1m
    input_series:
      - *nodes_job
      - *cluster_job
      - {series: 'walrus_request_wait_seconds{instance="one"}', values: "12x15"}
      - {series: 'walrus_request_wait_seconds{instance="two"}', values: "0x11 5 0"}
      - {series: 'walrus_link_broken{node_id="2", peer_id="3"}', values: "1x15"}
      - {series: 'walrus_link_broken{node_id="2", peer_id="1"}', values: "0x11 1 0"}
      - {series: 'walrus_consumergroup_unknown_lag_partitions{consumergroup="stuck"}', values: "1x15"}
      - {series: 'walrus_consumergroup_unknown_lag_partitions{consumergroup="new"}', values: "0x9 1x5"}
    promql_expr_test:
      - expr: sum without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="WalrusRequestsWaiting", instance="one"}', value: 1}
          - {labels: '{alertname="WalrusLinkBroken", node_id="2", peer_id="3"}', value: 1}
          - {labels: '{alertname="WalrusConsumerGroupLagUnknown", consumergroup="stuck"}', value: 1}

  # The pod of node 3 is evicted at once, and the node is removed later. Nobody scrapes node 2.
  - interval: 1m
    input_series:
      - *cluster_job
      - {series: 'up{job="walrusmq", instance="one"}', values: "1x15"}
      - {series: 'walrus_node_info{job="walrusmq", instance="one", node_id="1"}', values: "1x15"}
      - {series: 'walrus_node_up{job="walrusmq", instance="one", node_id="1"}', values: "1x15"}
      - {series: 'walrus_node_up{job="walrusmq", instance="one", node_id="2"}', values: "1x15"}
      - {series: 'walrus_node_up{job="walrusmq", instance="one", node_id="3"}', values: "0x10 stale"}
    promql_expr_test:
      - expr: sum by (alertname, node_id) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="WalrusNodeDead", node_id="3"}', value: 1}
          - {labels: '{alertname="WalrusNodeNotScraped", node_id="2"}', value: 1}
      - {expr: 'ALERTS{alertname="WalrusNodeDead"}', eval_time: 12m, exp_samples: []}

  # No pod ever starts.
  - interval: 1m
    promql_expr_test:
      - expr: sum by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="WalrusNodesMissing", job="walrusmq"}', value: 1}
          - {labels: '{alertname="WalrusClusterMetricsMissing", job="walrusmq-cluster"}', value: 1}

  # The node that served /metrics/kafka has died, with the only copy of four segments.
  - interval: 1m
    input_series:
      - *nodes_job
      - {series: 'up{job="walrusmq-cluster", instance="one"}', values: "1 0x5"}
      - {series: 'walrus_segments{job="walrusmq", instance="two", state="unavailable"}', values: "0 4x5"}
    alert_rule_test:
      - alertname: WalrusSegmentsUnavailable
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: critical, job: walrusmq}
            exp_annotations:
              summary: "4 segments can't be read."
              description: "The nodes that they need are down. Restart those nodes."

  # A node finds damage and fails a write before its first scrape. Another dies right after one bad sample.
  - interval: 1m
    input_series:
      - *nodes_job
      - *cluster_job
      - {series: 'process_start_time_seconds{instance="one"}', values: "0x70"}
      - {series: 'walrus_damaged_copies_total{instance="one"}', values: "2x70"}
      - {series: 'walrus_failed_writes_total{instance="one"}', values: "1x70"}
      - {series: 'walrus_failed_fsyncs_total{instance="one"}', values: "0x70"}
      - {series: 'walrus_disk_sync_seconds{instance="two"}', values: "3 stale"}
      - {series: 'walrus_link_broken{instance="two"}', values: "1 stale"}
      - {series: 'walrus_store_backlog_bytes{instance="two"}', values: "20000000000 stale"}
    promql_expr_test:
      - expr: group by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="WalrusDamagedCopies"}', value: 1}
          - {labels: '{alertname="WalrusDiskRefusesWrites"}', value: 1}
      - {expr: ALERTS, eval_time: 62m, exp_samples: []}

  # A copy stops. One of its mirrors is promoted, and then the others are fed again.
  - interval: 1m
    input_series:
      - *nodes_job
      - *cluster_job
      - {series: 'walrus_mirror_unfed{job="walrusmq-cluster", topic="orders"}', values: "0 0 1 1 0"}
      - {series: 'walrus_mirror_unfed{job="walrusmq-cluster", topic="payments"}', values: "0 0 1 stale"}
    alert_rule_test:
      - {alertname: WalrusMirrorNotFed, eval_time: 1m, exp_alerts: []}
      - alertname: WalrusMirrorNotFed
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: warning, job: walrusmq-cluster}
            exp_annotations:
              summary: "Nothing feeds 2 of the mirrors."
              description: "`walrusmq doctor` names them. Look at what `walrusmq copy --follow` says, or start it again if it has ended."
      - {alertname: WalrusMirrorNotFed, eval_time: 4m, exp_alerts: []}
