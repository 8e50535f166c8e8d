# Adds an S3 server to the three nodes, and moves their older segments there. docs/guides/storage.md#tiered-storage says more.
#   docker compose -f deploy/compose.yaml -f deploy/compose.object-store.yaml up --build
version: "3.7" # only docker-compose 1 needs this

x-node: &node
  environment:
    WALRUS_REMOTE_STORAGE_URL: s3://records/cluster
    WALRUS_REMOTE_STORAGE_ENDPOINT: http://store:8333
    WALRUS_REMOTE_STORAGE_ACCESS_KEY: &access-key ${STORE_ACCESS_KEY:-walrusmq}
    WALRUS_REMOTE_STORAGE_SECRET_KEY: &secret-key ${STORE_SECRET_KEY:-change this before others can reach it}
    WALRUS_LOG_LOCAL_RETENTION_BYTES: 100MB

services:
  node-1: *node
  node-2: *node
  node-3: *node

  store:
    image: chrislusf/seaweedfs
    command: ["server", "-s3", "-dir=/data", "-master.volumeSizeLimitMB=1024", "-master.telemetry=false"]
    restart: unless-stopped
    environment:
      AWS_ACCESS_KEY_ID: *access-key
      AWS_SECRET_ACCESS_KEY: *secret-key
    volumes: ["store:/data"] # it makes the bucket at the first upload

volumes:
  store:
