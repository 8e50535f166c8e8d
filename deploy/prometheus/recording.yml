# Ready-made series for your own queries and alerts. `promtool test rules recording_test.yml` tests them.
groups:
  - name: walrusmq-recording
    rules:
      - record: instance:walrus_disk_free:ratio
        expr: walrus_disk_free_bytes / walrus_disk_size_bytes

      - record: instance:walrus_produce_duration_seconds:p99_5m
        expr: histogram_quantile(0.99, sum without (api) (rate(walrus_request_duration_seconds_bucket{api="Produce"}[5m])))

      - record: instance:walrus_fsync_duration_seconds:p99_5m
        expr: histogram_quantile(0.99, rate(walrus_fsync_duration_seconds_bucket[5m]))

      - record: topic:walrus_entries_appended:rate5m
        expr: sum by (job, topic) (rate(walrus_topic_entries_appended_total[5m]))

      - record: topic:walrus_bytes_appended:rate5m
        expr: sum by (job, topic) (rate(walrus_topic_bytes_appended_total[5m]))
