# Alerts for problems that need a person. Each says what to do. alerts_test.yml has a case for each: `promtool test rules alerts_test.yml`.
groups:
  - name: walrusmq
    rules:
      - alert: WalrusNodeDown
        expr: up{job="walrusmq"} == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} doesn't answer."
          description: "Restart or replace the node. Until then, topics with one copy can't be fully used, and the others have one copy less."

      - alert: WalrusNodeNotReady
        expr: walrus_ready == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is running, but isn't serving clients."
          description: "http://{{ $labels.instance }}/readyz says why."

      - alert: WalrusNoController
        expr: sum by (job) (walrus_raft_leader) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "The cluster has no controller."
          description: "A majority of the nodes must be up and reach each other on internal.listen. Start those that are down."

      - alert: WalrusSegmentsUnavailable
        expr: sum by (job, topic) (walrus_topic_segments{state="unavailable"}) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} segments of {{ $labels.topic }} can't be read."
          description: "The nodes that they need are down. Restart those nodes."

      # Every node counts the whole cluster. A failover takes seconds at most.
      - alert: WalrusPartitionsWithoutLeader
        expr: max by (job) (walrus_partitions_without_leader) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions have no leader, so they can't be written or read."
          description: "Restart the nodes that are down. `walrusmq doctor` says which ones clients wait for."

      - alert: WalrusPartitionsUnderMinIsr
        expr: max by (job) (walrus_partitions_under_min_isr) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions have fewer in-sync replicas than min.insync.replicas, and refuse records."
          description: "Restart the nodes that are down, or add nodes. `walrusmq doctor` names the topics."

      # Longer than repair.delay.ms, after which other nodes make up for a dead one.
      - alert: WalrusCopiesMissing
        expr: max by (job) (walrus_partitions_under_replicated + walrus_sealed_segments_under_replicated) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} segments have too few copies."
          description: "Stop no node now. Restart or replace those that are down. If all are up, the Cluster dashboard shows how repair goes."

      - alert: WalrusDamagedCopies
        expr: increase(walrus_damaged_copies_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has found damaged or missing copies of segments."
          description: "Its log says which, and whether other copies have mended them. Check its disk."

      - alert: WalrusObjectStoreFailing
        expr: walrus_store_failing == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} can't use the object store."
          description: "Its log and `walrusmq doctor` say why. Old records may be unreadable, and the disks fill up."

      - alert: WalrusUploadsBehind
        expr: max by (job) (min_over_time(walrus_store_backlog_bytes[30m])) > 10e9
        labels: {severity: warning}
        annotations:
          summary: "More than 10 GB of segments have been waiting for the object store for 30 minutes."
          description: "The store is slower than the producers. The nodes keep these segments, so watch their disks."

      # A disk that keeps relapsing is healthy at some scrapes.
      - alert: WalrusDiskSick
        expr: max_over_time(walrus_disk_sick[1m]) == 1
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.folder }} on {{ $labels.instance }} hangs or fails in {{ $labels.call }}."
          description: "The node's log names the file. In a cluster the node steps aside, and it comes back once the disk works."

      - alert: WalrusDiskSlow
        expr: quantile_over_time(0.5, walrus_disk_sync_seconds[5m]) >= 0.25
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "A sync on {{ $labels.instance }} takes {{ $value | humanizeDuration }}."
          description: "Each record waits for a sync, and a failover for about ten. A cloud disk may have used up its credits."

      - alert: WalrusRecordsForgotten
        expr: walrus_outvoted == 1
        labels: {severity: critical}
        annotations:
          summary: "The cluster has gone back to an older state, and {{ $labels.instance }} has set newer records aside."
          description: "walrusmq doctor says where they are, and how to send them again."

      - alert: WalrusDiskRefusesWrites
        expr: increase(walrus_failed_writes_total[5m]) + increase(walrus_failed_fsyncs_total[5m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} refuses writes."
          description: "Look at the node's log and at the kernel's. If the disk is full, make room: writes resume by themselves."

      # With less than 64 MB, a node takes no new segments.
      - alert: WalrusDiskFull
        expr: walrus_disk_free_bytes < 64 * 2^20
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is full."
          description: "Make room, and writes resume by themselves. The Node dashboard shows whether segments or other files filled it."

      - alert: WalrusDiskAlmostFull
        expr: walrus_disk_free_bytes / walrus_disk_size_bytes < 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} has only {{ humanizePercentage $value }} left."
          description: "Lower retention.ms or retention.bytes of large topics, or add a node: new segments go there too."

      # An early sign for the dashboards. Don't page anybody for it.
      - alert: WalrusConsumerGroupFallingBehind
        expr: walrus_consumergroup_lag_seconds > 30
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.consumergroup }} is {{ humanizeDuration $value }} behind in {{ $labels.topic }}."
          description: "If it doesn't catch up, check its members on the 'Clients and groups' dashboard."

      - alert: WalrusConsumerGroupBehind
        expr: walrus_consumergroup_lag_seconds > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumergroup }} is {{ humanizeDuration $value }} behind in {{ $labels.topic }}."
          description: "`walrusmq doctor` says whether its consumers are stopped or stuck at a record, or a node is overloaded. Otherwise add consumers."

      - alert: WalrusGroupsWithoutMetrics
        expr: walrus_metrics_left_out{kind="running_groups"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} groups with members have no metrics, so the alerts for lag can't fire for them."
          description: "A node reports at most 1,000 groups with 50,000 offsets. Add a node, or use fewer groups."

      # Most clients' transactions time out after a minute, so this takes a longer timeout, or markers that can't be written.
      - alert: WalrusTransactionHoldsReadersBack
        expr: walrus_transaction_open_seconds > 120
        labels: {severity: warning}
        annotations:
          summary: "The transaction of {{ $labels.transactional_id }} has been open for {{ humanizeDuration $value }}."
          description: "Committed readers of its partitions wait for it. If its producer is stuck or gone, end it with `walrusmq transactions abort`."

      - alert: WalrusClusterMetricsMissing
        expr: up{job="walrusmq-cluster"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} doesn't serve /metrics/kafka, so the alerts for lag and segments can't fire."
          description: "Scrape a live node, or a DNS name that resolves to any live node."

      - alert: WalrusCertificateExpiring
        expr: walrus_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The certificate in {{ $labels.file }} on {{ $labels.instance }} has {{ humanizeDuration $value }} left."
          description: "Replace the file, for example with `walrusmq certificates --renew`. The node needs no restart."

      - alert: WalrusRecordsNotStored
        expr: max by (job) (walrus_store_unstored_age_seconds and walrus_store_unstored_late == 1)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A restore from the object store would lose records that are {{ humanizeDuration $value }} old."
          description: "Uploads or snapshots fail, or are too slow. `walrusmq doctor` says why."

      - alert: WalrusSnapshotTooOld
        expr: walrus_store_snapshot_age_seconds and walrus_store_snapshot_late == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has stored no complete snapshot of the metadata for {{ humanizeDuration $value }}."
          description: "A restore from the object store would lose all that came since. `walrusmq doctor` says why."

      - alert: WalrusPartitionStaleInSnapshot
        expr: walrus_store_stale_partition_age_seconds > 120 and ignoring (topic, partition) walrus_store_snapshot_late == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A restore would give {{ $labels.topic }}-{{ $labels.partition }} as it was {{ humanizeDuration $value }} ago."
          description: "Its segments aren't uploaded. Look for a dead node, or for uploads that fail or are too slow."

      - alert: WalrusTlsFilesRefused
        expr: walrus_tls_files_refused == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} can't use its changed TLS files, and wouldn't start with them."
          description: "It goes on with the old ones. Its log says what is wrong."

      - alert: WalrusNodeOverloaded
        expr: walrus_event_loop_lag_max_seconds > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is responding slowly, with delays of up to {{ humanizeDuration $value }}."
          description: "The node needs more CPU than it gets. `walrusmq doctor` names its busiest clients. Make them batch, or stop other work on the machine, before you add a node."

      - alert: WalrusRequestsWaiting
        expr: walrus_request_wait_seconds >= 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is overloaded: requests wait {{ humanizeDuration $value }} before it reads them."
          description: "`walrusmq doctor` names the busiest clients and topics. Set enable.idempotence=true or raise linger.ms in the producers before you add a node."

      - alert: WalrusLinkBroken
        expr: avg_over_time(walrus_link_broken[2m]) > 0.5
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.node_id }} can't reach node {{ $labels.peer_id }}."
          description: "Check firewalls, routes and the MTU between them. Stop no node until then."

      # Normal for a group that waits for its first new record. Don't page anybody for it.
      - alert: WalrusConsumerGroupLagUnknown
        expr: walrus_consumergroup_unknown_lag_partitions > 0
        for: 10m
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.consumergroup }} has committed nothing in {{ $value }} partitions of {{ $labels.topic }}."
          description: "No lag alert covers them. If the group should have read records there, it may fail at the first one."
