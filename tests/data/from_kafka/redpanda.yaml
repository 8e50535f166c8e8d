# Two nodes as people write them for Redpanda's image. Its entry point splits each item of the command at its spaces.
version: "3.7"
services:
  broker:
    image: redpandadata/redpanda:v25.1.1
    ports: ["127.0.0.1:19092:19092"]
    command:
      - redpanda
      - start
      - --kafka-addr internal://0.0.0.0:9092,external://0.0.0.0:19092
      - --advertise-kafka-addr internal://broker:9092,external://localhost:19092
      - --pandaproxy-addr internal://0.0.0.0:8082,external://0.0.0.0:18082
      - --schema-registry-addr internal://0.0.0.0:8081,external://0.0.0.0:18081
      - --rpc-addr broker:33145
      - --advertise-rpc-addr broker:33145
      - --mode dev-container
      - --smp 1
      - --node-id=0
      - --set
      - redpanda.default_topic_partitions=3
    volumes: ["data-0:/var/lib/redpanda/data"]
    healthcheck:
      test: ["CMD-SHELL", "rpk cluster health | grep -E 'Healthy:.+true' || exit 1"]
      interval: 2s
      start_period: 5m
  broker-1:
    image: redpandadata/redpanda:v25.1.1
    ports: ["127.0.0.1:29092:19092"]
    command: >
      redpanda start --node-id 1 --overprovisioned --seeds broker:33145 --set redpanda.default_topic_partitions=3
      --kafka-addr internal://0.0.0.0:9092,external://0.0.0.0:19092
      --advertise-kafka-addr internal://broker-1:9092,external://localhost:29092
    volumes: ["data-1:/var/lib/redpanda/data"]
volumes:
  data-0:
  data-1:
