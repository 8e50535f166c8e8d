# Three nodes, Prometheus and Grafana: `docker compose -f deploy/compose.yaml up --build`. docs/guides/containers.md says more.
version: "3.7" # only docker-compose 1 needs this

x-node: &node
  image: walrusmq
  networks: {default: {aliases: [any-node]}} # resolves to any running node
  restart: unless-stopped
  stop_grace_period: 10s
  read_only: true
  cap_drop: [ALL]

x-settings: &settings
  WALRUS_INTERNAL_LISTEN: 0.0.0.0:9093
  WALRUS_CLUSTER_SECRET: ${WALRUS_CLUSTER_SECRET:-change this before others can reach it}
  WALRUS_BOOTSTRAP: node-1:9092,node-2:9092,node-3:9092 # for commands in the containers

services:
  node-1:
    <<: *node
    build: .. # only here: parallel builds of one image collide
    environment:
      <<: *settings
      WALRUS_JOIN: node-2:9093,node-3:9093
      WALRUS_JOIN_OR_FOUND: "true" # it founds the cluster only if the other two are new as well
      WALRUS_ADVERTISED_LISTENER: localhost:9092
      WALRUS_GATEWAY_LISTEN: 0.0.0.0:9095 # this port alone reaches the whole cluster
      WALRUS_GATEWAY_ADVERTISED_LISTENER: localhost:9095
    ports: ["127.0.0.1:9092:9092", "127.0.0.1:9094:9094", "127.0.0.1:9095:9095"]
    volumes: ["node-1:/data"]

  node-2:
    <<: *node
    pull_policy: never
    environment:
      <<: *settings
      WALRUS_JOIN: node-1:9093,node-3:9093
      WALRUS_ADVERTISED_LISTENER: localhost:19092
    ports: ["127.0.0.1:19092:9092"]
    volumes: ["node-2:/data"]

  node-3:
    <<: *node
    pull_policy: never
    environment:
      <<: *settings
      WALRUS_JOIN: node-1:9093,node-2:9093
      WALRUS_ADVERTISED_LISTENER: localhost:29092
    ports: ["127.0.0.1:29092:9092"]
    volumes: ["node-3:/data"]

  prometheus:
    image: prom/prometheus
    command: ["--config.file=/etc/prometheus/compose.yml", "--storage.tsdb.path=/prometheus"]
    ports: ["127.0.0.1:9090:9090"]
    volumes: ["./prometheus:/etc/prometheus:ro", "prometheus:/prometheus"]

  grafana:
    image: grafana/grafana
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true" # viewing needs no login
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/dashboards/cluster.json
    ports: ["127.0.0.1:3000:3000"]
    volumes: ["./grafana/provisioning:/etc/grafana/provisioning:ro", "./grafana/dashboards:/etc/grafana/dashboards:ro"]

volumes:
  node-1:
  node-2:
  node-3:
  prometheus:
