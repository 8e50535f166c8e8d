# Scrapes the nodes of deploy/compose.yaml. The jobs are those of prometheus.yml.
global:
  scrape_interval: 15s
  evaluation_interval: 5s

rule_files: ["alerts.yml", "recording.yml"]

scrape_configs:
  - job_name: walrusmq
    static_configs:
      - targets: ["node-1:9094", "node-2:9094", "node-3:9094"]
  - job_name: walrusmq-cluster
    metrics_path: /metrics/kafka
    static_configs:
      - targets: ["any-node:9094"]
