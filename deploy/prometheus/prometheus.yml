# Scrapes a node that runs with the defaults on the same machine: `prometheus --config.file=deploy/prometheus/prometheus.yml`.
# docs/metrics.md lists what it finds.
global:
  scrape_interval: 15s
  evaluation_interval: 5s

rule_files: ["alerts.yml", "recording.yml"]

scrape_configs:
  # Each node reports on itself: list all of them.
  - job_name: walrusmq
    static_configs:
      - targets: ["127.0.0.1:9094"]
  # Any node reports on the whole cluster, under kafka_exporter's names: list one address.
  # In a cluster, that is a proxy or a DNS name for all nodes, so that the lag alerts depend on none of them.
  - job_name: walrusmq-cluster
    metrics_path: /metrics/kafka
    static_configs:
      - targets: ["127.0.0.1:9094"]
