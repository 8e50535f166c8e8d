# Alerts for problems that need a person. Each says what to do. alerts_test.yml has a case for each: `promtool test rules alerts_test.yml`.
# The rules expect the jobs walrusmq and walrusmq-cluster, as in prometheus.yml.
groups:
  - name: walrusmq
    rules:
      # Prometheus resolves an alert whose series vanish, although nothing was mended. This rule lists the firing alerts that can't be
      # judged now, and the last line of each alert keeps those firing, with the value 0. It must stay first in the group.
      - record: alert:walrus_held
        expr: |
          0 * max without (alertstate) (
            # The target doesn't answer, or its figures aren't back yet after a restart or a failover.
            (
              ALERTS{alertname=~"Walrus.+", alertstate="firing"}
              and on (job, instance) (up == 0 or time() - process_start_time_seconds < 60 or changes(kafka_brokers[1m]) > 0)
            )
            # The target is gone, but its node may still belong to the cluster. Removing the node ends these alerts.
            or (
              (ALERTS{alertname=~"Walrus.+", alertstate="firing", instance!=""} unless on (job, instance) up)
              and on (job) (walrus_node_up unless on (job, node_id) walrus_node_info)
            )
            # No target of the job answers.
            or (
              (ALERTS{alertname=~"Walrus.+", alertstate="firing"} unless on (job) up == 1)
              and on (job) (up or absent(up{job="walrusmq"}) or absent(up{job="walrusmq-cluster"}))
            )
            # A group or a transaction has no series while its coordinator or its records are unavailable.
            or (
              ALERTS{alertname=~"Walrus(ConsumerGroup|Queue|DeadLetters|Transaction).+", alertstate="firing"}
              and on (job) walrus_topic_segments{state="unavailable"} > 0
              unless on (job, consumergroup, topic) (walrus_consumergroup_lag_seconds or walrus_dead_letters_waiting)
            )
            # Only the controller knows the snapshots, and there is none, or a new one.
            or (
              ALERTS{alertname=~"WalrusSnapshotTooOld|WalrusPartitionStaleInSnapshot", alertstate="firing"}
              and on (job) (sum by (job) (walrus_raft_leader) == 0 or changes(walrus_raft_term[1m]) > 0)
            )
          )

      - alert: WalrusNodeDown
        expr: |
          up{job="walrusmq"} == 0
          or ignoring (alertname, severity) (alert:walrus_held{alertname="WalrusNodeDown"} unless on (job, instance) up)
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} doesn't answer."
          description: "Restart or replace the node. Until then, topics with one copy can't be fully used, and the others have one copy less."

      # Kubernetes lists no target for a pod that is evicted or Pending, so the other nodes report it.
      - alert: WalrusNodeDead
        expr: |
          max by (job, node_id) (walrus_node_up) == 0
          or ignoring (alertname, severity) alert:walrus_held{alertname="WalrusNodeDead"}
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "The cluster has lost node {{ $labels.node_id }}."
          description: "Restart it, or look for a pod that is Pending. If it is gone for good, run `walrusmq node remove`."

      - alert: WalrusNodesMissing
        expr: absent(up{job="walrusmq"})
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "Prometheus finds no node in the job {{ $labels.job }}."
          description: "All pods may be gone or Pending. If the nodes run, check the job's name and its service discovery."

      - alert: WalrusNodeNotScraped
        expr: |
          max by (job, node_id) (walrus_node_up) == 1 unless on (job, node_id) walrus_node_info
          or ignoring (alertname, severity) alert:walrus_held{alertname="WalrusNodeNotScraped"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.node_id }} runs, but Prometheus has no metrics from it, so its own alerts can't fire."
          description: "Add it to the job {{ $labels.job }}. On Kubernetes, look for a pod that stays Terminating."

      - alert: WalrusNodeNotReady
        expr: |
          walrus_ready == 0
          or ignoring (alertname, severity) (alert:walrus_held{alertname="WalrusNodeNotReady"} unless on (job, instance) walrus_ready)
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is running, but isn't serving clients."
          description: "http://{{ $labels.instance }}/readyz says why."

      - alert: WalrusNoController
        expr: |
          sum by (job) (walrus_raft_leader) == 0
          or ignoring (alertname, severity) alert:walrus_held{alertname="WalrusNoController"}
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "The cluster has no controller."
          description: "A majority of the nodes must be up and reach each other on internal.listen. Start those that are down."

      # The dead node may be the one that serves /metrics/kafka. Each of the others still knows the total.
      - alert: WalrusSegmentsUnavailable
        expr: |
          sum by (job, topic) (walrus_topic_segments{state="unavailable"}) > 0
          or (max by (job) (walrus_segments{state="unavailable"}) > 0 unless on () min_over_time(up{job="walrusmq-cluster"}[3m]) == 1)
          or ignoring (alertname, severity) alert:walrus_held{alertname="WalrusSegmentsUnavailable"}
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ or $value `Some` }} segments{{ with $labels.topic }} of {{ . }}{{ end }} can't be read."
          description: "The nodes that they need are down. Restart those nodes."

      # Every node counts the whole cluster. A failover takes seconds at most.
      - alert: WalrusPartitionsWithoutLeader
        expr: |
          max by (job) (walrus_partitions_without_leader) > 0
          or ignoring (alertname, severity) alert:walrus_held{alertname="WalrusPartitionsWithoutLeader"}
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ or $value `Some` }} partitions have no leader, so they can't be written or read."
          description: "Restart the nodes that are down. `walrusmq doctor` says which ones clients wait for."

      - alert: WalrusPartitionsUnderMinIsr
        expr: |
          max by (job) (walrus_partitions_under_min_isr) > 0
          or ignoring (alertname, severity) alert:walrus_held{alertname="WalrusPartitionsUnderMinIsr"}
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ or $value `Some` }} partitions have fewer in-sync replicas than min.insync.replicas, and refuse records."
          description: "Restart the nodes that are down, or add nodes. `walrusmq doctor` names the topics."

      # Longer than repair.delay.ms, after which other nodes make up for a dead one.
      - alert: WalrusCopiesMissing
        expr: |
          max by (job) (walrus_partitions_under_replicated + walrus_sealed_segments_under_replicated) > 0
          or ignoring (alertname, severity) alert:walrus_held{alertname="WalrusCopiesMissing"}
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ or $value `Some` }} segments have too few copies."
          description: "Stop no node now. Restart or replace those that are down. If all are up, the Cluster dashboard shows how repair goes."

      # increase() misses what a node counts between its start and the first scrape.
      - alert: WalrusDamagedCopies
        expr: |
          increase(walrus_damaged_copies_total[1h]) > 0
          or (walrus_damaged_copies_total > 0 and time() - process_start_time_seconds < 3600)
          or ignoring (alertname, severity) alert:walrus_held{alertname="WalrusDamagedCopies"}
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has found damaged or missing copies of segments."
          description: "Its log says which, and whether other copies have mended them. Check its disk."

      - alert: WalrusObjectStoreFailing
        expr: |
          walrus_store_failing == 1
          or ignoring (alertname, severity) alert:walrus_held{alertname="WalrusObjectStoreFailing"}
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} can't use the object store."
          description: "Its log and `walrusmq doctor` say why. Old records may be unreadable, and the disks fill up."

      - alert: WalrusUploadsBehind
        expr: |
          max by (job) (walrus_store_backlog_bytes) > 10e9
          or ignoring (alertname, severity) alert:walrus_held{alertname="WalrusUploadsBehind"}
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "More than 10 GB of segments have been waiting for the object store for 30 minutes."
          description: "The store is slower than the producers. The nodes keep these segments, so watch their disks."

      # A disk that keeps relapsing is healthy at some scrapes.
      - alert: WalrusDiskSick
        expr: |
          max_over_time(walrus_disk_sick[1m]) == 1
          or ignoring (alertname, severity) alert:walrus_held{alertname="WalrusDiskSick"}
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.folder }} on {{ $labels.instance }} hangs or fails in {{ $labels.call }}."
          description: "The node's log names the file. In a cluster the node steps aside, and it comes back once the disk works."

      # A dead node's last samples stay in the window, and must not start an alert.
      - alert: WalrusDiskSlow
        expr: |
          quantile_over_time(0.5, walrus_disk_sync_seconds[5m]) >= 0.25 and walrus_disk_sync_seconds
          or ignoring (alertname, severity) alert:walrus_held{alertname="WalrusDiskSlow"}
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "A sync on {{ $labels.instance }} takes {{ if $value }}{{ humanizeDuration $value }}{{ else }}too long{{ end }}."
          description: "Each record waits for a sync, and a failover for about ten. A cloud disk may have used up its credits."

      - alert: WalrusRecordsForgotten
        expr: |
          walrus_outvoted == 1
          or ignoring (alertname, severity) alert:walrus_held{alertname="WalrusRecordsForgotten"}
        labels: {severity: critical}
        annotations:
          summary: "The cluster has gone back to an older state, and {{ $labels.instance }} has set newer records aside."
          description: "walrusmq doctor says where they are, and how to send them again."

      - alert: WalrusDiskRefusesWrites
        expr: |
          increase(walrus_failed_writes_total[5m]) + increase(walrus_failed_fsyncs_total[5m]) > 0
          or (walrus_failed_writes_total + walrus_failed_fsyncs_total > 0 and time() - process_start_time_seconds < 300)
          or ignoring (alertname, severity) alert:walrus_held{alertname="WalrusDiskRefusesWrites"}
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} refuses writes."
          description: "Look at the node's log and at the kernel's. If the disk is full, make room: writes resume by themselves."

      # With less than 64 MB, a node takes no new segments.
      - alert: WalrusDiskFull
        expr: |
          walrus_disk_free_bytes < 64 * 2^20
          or ignoring (alertname, severity) alert:walrus_held{alertname="WalrusDiskFull"}
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is full."
          description: "Make room, and writes resume by themselves. The Node dashboard shows whether segments or other files filled it."

      - alert: WalrusDiskAlmostFull
        expr: |
          walrus_disk_free_bytes / walrus_disk_size_bytes < 0.1
          or ignoring (alertname, severity) alert:walrus_held{alertname="WalrusDiskAlmostFull"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} has {{ if $value }}only {{ humanizePercentage $value }}{{ else }}little space{{ end }} left."
          description: "Lower retention.ms or retention.bytes of large topics, or add a node: new segments go there too."

      # An early sign for the dashboards. Don't page anybody for it.
      - alert: WalrusConsumerGroupFallingBehind
        expr: |
          walrus_consumergroup_lag_seconds > 30
          or ignoring (alertname, severity) alert:walrus_held{alertname="WalrusConsumerGroupFallingBehind"}
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.consumergroup }} is {{ if $value }}{{ humanizeDuration $value }}{{ else }}far{{ end }} behind in {{ $labels.topic }}."
          description: "If it doesn't catch up, check its members on the 'Clients and groups' dashboard."

      - alert: WalrusConsumerGroupBehind
        expr: |
          walrus_consumergroup_lag_seconds > 300
          or ignoring (alertname, severity) alert:walrus_held{alertname="WalrusConsumerGroupBehind"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumergroup }} is {{ if $value }}{{ humanizeDuration $value }}{{ else }}far{{ end }} behind in {{ $labels.topic }}."
          description: "`walrusmq doctor` says whether its consumers are stopped or stuck at a record, or a node is overloaded. Otherwise add consumers, or partitions if each has a consumer already."

      - alert: WalrusQueueFailing
        expr: |
          walrus_share_failures_in_a_row >= 10
          or ignoring (alertname, severity) alert:walrus_held{alertname="WalrusQueueFailing"}
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumergroup }} fails every job in {{ $labels.topic }}."
          description: "Read its workers' logs. If something that they need is down, stop them before more jobs are given up."

      - alert: WalrusDeadLettersWaiting
        expr: |
          walrus_dead_letters_waiting > 0
          or ignoring (alertname, severity) alert:walrus_held{alertname="WalrusDeadLettersWaiting"}
        labels: {severity: warning}
        annotations:
          summary: "Dead letters wait in {{ $labels.topic }}."
          description: "Their headers say what failed. Once that is fixed, `walrusmq redrive {{ $labels.topic }}` sends them back."

      # The metric has waited already. One alert counts all mirrors, since one command feeds them.
      - alert: WalrusMirrorNotFed
        expr: |
          count by (job) (max by (job, topic) (walrus_mirror_unfed) == 1)
          or ignoring (alertname, severity) alert:walrus_held{alertname="WalrusMirrorNotFed"}
        labels: {severity: warning}
        annotations:
          summary: "Nothing feeds {{ or $value `some` }} of the mirrors."
          description: "`walrusmq doctor` names them. Look at what `walrusmq copy --follow` says, or start it again if it has ended."

      - alert: WalrusGroupsWithoutMetrics
        expr: |
          walrus_metrics_left_out{kind="running_groups"} > 0
          or ignoring (alertname, severity) alert:walrus_held{alertname="WalrusGroupsWithoutMetrics"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ or $value `Some` }} groups with members have no metrics, so the alerts for lag can't fire for them."
          description: "A node reports at most 1,000 groups with 50,000 offsets. Add a node, or use fewer groups."

      # Most clients' transactions time out after a minute, so this takes a longer timeout, or markers that can't be written.
      - alert: WalrusTransactionHoldsReadersBack
        expr: |
          walrus_transaction_open_seconds > 120
          or ignoring (alertname, severity) alert:walrus_held{alertname="WalrusTransactionHoldsReadersBack"}
        labels: {severity: warning}
        annotations:
          summary: "The transaction of {{ $labels.transactional_id }} has been open for {{ if $value }}{{ humanizeDuration $value }}{{ else }}too long{{ end }}."
          description: "Committed readers of its partitions wait for it. If its producer is stuck or gone, end it with `walrusmq transactions abort`."

      - alert: WalrusClusterMetricsMissing
        expr: max by (job) (up{job="walrusmq-cluster"}) == 0 or absent(up{job="walrusmq-cluster"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The job {{ $labels.job }} gets nothing from /metrics/kafka, so the alerts for lag and transactions can't fire."
          description: "Scrape a live node, or a DNS name that resolves to any live node."

      - alert: WalrusCertificateExpiring
        expr: |
          walrus_certificate_expiry_timestamp_seconds - time() < 14 * 86400
          or ignoring (alertname, severity) alert:walrus_held{alertname="WalrusCertificateExpiring"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The certificate in {{ $labels.file }} on {{ $labels.instance }} has {{ if $value }}{{ humanizeDuration $value }}{{ else }}little time{{ end }} left."
          description: "Replace the file, for example with `walrusmq certificates --renew`. The node needs no restart."

      - alert: WalrusRecordsNotStored
        expr: |
          max by (job) (walrus_store_unstored_age_seconds and walrus_store_unstored_late == 1)
          or ignoring (alertname, severity) alert:walrus_held{alertname="WalrusRecordsNotStored"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A restore from the object store would lose records{{ if $value }} that are {{ humanizeDuration $value }} old{{ end }}."
          description: "Uploads or snapshots fail, or are too slow. `walrusmq doctor` says why."

      - alert: WalrusSnapshotTooOld
        expr: |
          max by (job) (walrus_store_snapshot_age_seconds and walrus_store_snapshot_late == 1)
          or ignoring (alertname, severity) alert:walrus_held{alertname="WalrusSnapshotTooOld"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The cluster has stored no complete snapshot of the metadata for {{ if $value }}{{ humanizeDuration $value }}{{ else }}too long{{ end }}."
          description: "A restore from the object store would lose all that came since. `walrusmq doctor` says why."

      - alert: WalrusPartitionStaleInSnapshot
        expr: |
          max by (job, topic, partition) (walrus_store_stale_partition_age_seconds > 120 and on (job, instance) walrus_store_snapshot_late == 1)
          or ignoring (alertname, severity) alert:walrus_held{alertname="WalrusPartitionStaleInSnapshot"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A restore would give {{ $labels.topic }}-{{ $labels.partition }} as it was {{ if $value }}{{ humanizeDuration $value }}{{ else }}long{{ end }} ago."
          description: "Its segments aren't uploaded. Look for a dead node, or for uploads that fail or are too slow."

      - alert: WalrusTlsFilesRefused
        expr: |
          walrus_tls_files_refused == 1
          or ignoring (alertname, severity) alert:walrus_held{alertname="WalrusTlsFilesRefused"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} can't use its changed TLS files, and wouldn't start with them."
          description: "It goes on with the old ones. Its log says what is wrong."

      - alert: WalrusNodeOverloaded
        expr: |
          walrus_event_loop_lag_max_seconds > 0.5
          or ignoring (alertname, severity) alert:walrus_held{alertname="WalrusNodeOverloaded"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is responding slowly{{ if $value }}, with delays of up to {{ humanizeDuration $value }}{{ end }}."
          description: "The node needs more CPU than it gets. `walrusmq doctor` names its busiest clients. Make them batch, or stop other work on the machine, before you add a node."

      - alert: WalrusRequestsWaiting
        expr: |
          walrus_request_wait_seconds >= 1
          or ignoring (alertname, severity) alert:walrus_held{alertname="WalrusRequestsWaiting"}
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is overloaded: requests wait {{ if $value }}{{ humanizeDuration $value }}{{ else }}long{{ end }} before it reads them."
          description: "`walrusmq doctor` names the busiest clients and topics. Set enable.idempotence=true or raise linger.ms in the producers before you add a node."

      - alert: WalrusLinkBroken
        expr: |
          avg_over_time(walrus_link_broken[2m]) > 0.5 and walrus_link_broken
          or ignoring (alertname, severity) alert:walrus_held{alertname="WalrusLinkBroken"}
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.node_id }} can't reach node {{ $labels.peer_id }}."
          description: "Check firewalls, routes and the MTU between them. Stop no node until then."

      # Nodes also differ during a rolling change, so this waits for longer than one usually takes.
      - alert: WalrusNodesDiffer
        expr: |
          max by (job, capability) (walrus_nodes_differ) == 1
          or ignoring (alertname, severity) alert:walrus_held{alertname="WalrusNodesDiffer"}
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The nodes differ in {{ $labels.capability }}."
          description: "`walrusmq doctor` names the nodes, and `walrusmq node get` shows their settings."

      # Normal for a group that waits for its first new record. Don't page anybody for it.
      - alert: WalrusConsumerGroupLagUnknown
        expr: |
          walrus_consumergroup_unknown_lag_partitions > 0
          or ignoring (alertname, severity) alert:walrus_held{alertname="WalrusConsumerGroupLagUnknown"}
        for: 10m
        labels: {severity: info}
        annotations:
          summary: "The lag of {{ $labels.consumergroup }} is unknown in {{ or $value `some` }} of the partitions of {{ $labels.topic }}."
          description: "They have no commit or no leader, so no lag alert covers them. A running group may fail at their first record."
