rule_files: ["recording.yml"]
tests:
  - interval: 1m
    input_series:
      - {series: 'walrus_disk_free_bytes{instance="one"}', values: "25x10"}
      - {series: 'walrus_disk_size_bytes{instance="one"}', values: "100x10"}
      - {series: 'walrus_request_duration_seconds_bucket{instance="one", api="Produce", le="1.0"}', values: "0+60x10"}
      - {series: 'walrus_request_duration_seconds_bucket{instance="one", api="Produce", le="+Inf"}', values: "0+60x10"}
      - {series: 'walrus_request_duration_seconds_bucket{instance="one", api="Fetch", le="+Inf"}', values: "0+60x10"}
      - {series: 'walrus_fsync_duration_seconds_bucket{instance="one", le="0.5"}', values: "0+60x10"}
      - {series: 'walrus_fsync_duration_seconds_bucket{instance="one", le="+Inf"}', values: "0+60x10"}
      - {series: 'walrus_topic_entries_appended_total{instance="one", topic="orders"}', values: "0+60x10"}
      - {series: 'walrus_topic_entries_appended_total{instance="two", topic="orders"}', values: "0+120x10"}
      - {series: 'walrus_topic_bytes_appended_total{instance="one", topic="orders"}', values: "0+6000x10"}
    promql_expr_test:
      - expr: '{__name__=~".+:.+"}'
        eval_time: 10m
        exp_samples:
          - {labels: 'instance:walrus_disk_free:ratio{instance="one"}', value: 0.25}
          - {labels: 'instance:walrus_produce_duration_seconds:p99_5m{instance="one"}', value: 0.99}
          - {labels: 'instance:walrus_fsync_duration_seconds:p99_5m{instance="one"}', value: 0.495}
          - {labels: 'topic:walrus_entries_appended:rate5m{topic="orders"}', value: 3}
          - {labels: 'topic:walrus_bytes_appended:rate5m{topic="orders"}', value: 100}
