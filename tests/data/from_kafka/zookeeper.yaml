# Three brokers as people write them for Confluent's image with ZooKeeper, whose own service is left out.
version: "3.7"
x-settings: &settings
  KAFKA_ZOOKEEPER_CONNECT: zookeeper:2181
  KAFKA_LISTENERS: INTERNAL://:19092,EXTERNAL://:9092
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INTERNAL:PLAINTEXT,EXTERNAL:PLAINTEXT
  KAFKA_INTER_BROKER_LISTENER_NAME: INTERNAL
  KAFKA_DEFAULT_REPLICATION_FACTOR: 3
  KAFKA_NUM_PARTITIONS: 3
services:
  broker:
    image: confluentinc/cp-kafka:7.8.0
    hostname: broker-1
    ports: ["127.0.0.1:29092:9092"]
    environment:
      <<: *settings
      KAFKA_BROKER_ID: 1
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://broker-1:19092,EXTERNAL://localhost:29092
    networks: {default: {aliases: [broker-1]}}
    volumes: ["data-1:/var/lib/kafka/data"]
  broker-2:
    image: confluentinc/cp-kafka:7.8.0
    ports: ["127.0.0.1:39092:9092"]
    environment:
      <<: *settings
      KAFKA_BROKER_ID: 2
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://broker-2:19092,EXTERNAL://localhost:39092
    volumes: ["data-2:/var/lib/kafka/data"]
  broker-3:
    image: confluentinc/cp-kafka:7.8.0
    ports: ["127.0.0.1:49092:9092"]
    environment:
      <<: *settings
      KAFKA_BROKER_ID: 3
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://broker-3:19092,EXTERNAL://localhost:49092
    volumes: ["data-3:/var/lib/kafka/data"]
volumes:
  data-1:
  data-2:
  data-3:
