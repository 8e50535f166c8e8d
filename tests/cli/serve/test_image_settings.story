# What a node in the container image makes of set-ups that were written for Kafka's images.
>>> from support.stories.image import Image
>>> from walrusmq.kafka_images.settings import quorum
>>> image = Image(folder, patch); show = image.show
>>> alias(quorum.CHOOSE, "CHOOSE"); alias(quorum.JOIN_BY_HAND, "JOIN BY HAND")
>>> def broker(number, host, more="", zookeeper="zk:2181"):
...     return f"ZOOKEEPER_CONNECT={zookeeper} BROKER_ID={number} ADVERTISED_LISTENERS=PLAINTEXT://{host}:9092 {more}"

## Brokers with ZooKeeper find each other by their names
>>> show(broker(1, "kafka1"))
| PLAINTEXT 0.0.0.0:9092 as kafka1:9092; http.listen=0.0.0.0:9094; internal.listen=0.0.0.0:9500
| ZooKeeper isn't used, so this node goes by the brokers' names, and lets kafka2 and so on join it. CHOOSE
| anybody who reaches 0.0.0.0:9500 can join this cluster, as in Kafka without authentication: set WALRUS_CLUSTER_SECRET, the same on all nodes
>>> show(broker(2, "kafka-02-east", "WALRUS_CLUSTER_SECRET=0123456789abcdef"))
| PLAINTEXT 0.0.0.0:9092 as kafka-02-east:9092; http.listen=0.0.0.0:9094; internal.listen=0.0.0.0:9500; join=kafka-01-east:9500
| ZooKeeper isn't used, so this node goes by the brokers' names, and joins kafka-01-east. CHOOSE
>>> show(broker(1, "kafka1", "OFFSETS_TOPIC_REPLICATION_FACTOR=3 WALRUS_CLUSTER_SECRET=0123456789abcdef"))
| PLAINTEXT 0.0.0.0:9092 as kafka1:9092; http.listen=0.0.0.0:9094; internal.listen=0.0.0.0:9500; join=kafka2:9500; join.or.found=true
| ZooKeeper isn't used, so this node goes by the brokers' names, and forms a cluster with kafka2. CHOOSE
>>> show(broker(0, "kafka0", "MIN_INSYNC_REPLICAS=2 WALRUS_CLUSTER_SECRET=0123456789abcdef"))
| PLAINTEXT 0.0.0.0:9092 as kafka0:9092; http.listen=0.0.0.0:9094; internal.listen=0.0.0.0:9500; join=kafka1:9500
| ZooKeeper isn't used, so this node goes by the brokers' names, and joins kafka1. CHOOSE
>>> show(broker(0, "kafka0"))
| PLAINTEXT 0.0.0.0:9092 as kafka0:9092; http.listen=0.0.0.0:9094
| ZooKeeper isn't used, so this node is a cluster of its own. If there are others, JOIN BY HAND

## Only brokers with the same ZooKeeper share a secret
>>> def secret(*given, **more): return image.load(broker(*given, **more)).cluster_secret.text
>>> first = secret(1, "kafka1", zookeeper="a:2181,b/root")
>>> first == secret(2, "kafka2", zookeeper="'B:2181, a/root/'")
| True
>>> first == secret(2, "kafka2", zookeeper="a,b"), first == secret(2, "kafka2", zookeeper="a,c/root")
| (False, False)
>>> first == secret(2, "other2", zookeeper="a,b/root")
| False

## The port for nodes is no easier to reach than those for clients
>>> def port(listeners): return str(image.load(broker(2, "kafka2", f"LISTENERS={listeners}")).value("internal.listen"))
>>> port("PLAINTEXT://10.0.0.2:9092"), port("PLAINTEXT://kafka2:9092"), port("PLAINTEXT://0.0.0.0:9092"), port("PLAINTEXT://[::]:9092")
| ('10.0.0.2:9500', '0.0.0.0:9500', '0.0.0.0:9500', '0.0.0.0:9500')
>>> show(broker(2, "kafka2", "LISTENERS=PLAINTEXT://127.0.0.1:9092"))
| refused: KAFKA_BROKER_ID is 2, so this looks like one of several brokers, which can't find each other through ZooKeeper. CHOOSE
>>> show(broker(2, "kafka2", "LISTENERS=PLAINTEXT://:9500"))
| refused: KAFKA_BROKER_ID is 2, so this looks like one of several brokers, which can't find each other through ZooKeeper. CHOOSE
>>> show(broker(2, "kafka2", "WALRUS_INTERNAL_LISTEN=127.0.0.1:1"))
| refused: KAFKA_BROKER_ID is 2, so this looks like one of several brokers, which can't find each other through ZooKeeper. CHOOSE

## A broker that may be one of several doesn't run alone
>>> show(broker(2, "kafka"))
| refused: KAFKA_BROKER_ID is 2, so this looks like one of several brokers, which can't find each other through ZooKeeper. CHOOSE
>>> show(broker(1, "kafka", "DEFAULT_REPLICATION_FACTOR=2"))
| refused: KAFKA_DEFAULT_REPLICATION_FACTOR is 2, so this looks like one of several brokers, which can't find each other through ZooKeeper. CHOOSE
>>> show(broker(2, "kafka2.example"))
| refused: KAFKA_BROKER_ID is 2, so this looks like one of several brokers, which can't find each other through ZooKeeper. CHOOSE
>>> image.hosts = {"kafka0", "kafka2", "machine6.example", "zk1"}
>>> show(broker(1, "kafka1"))
| refused: KAFKA_ZOOKEEPER_CONNECT may be shared with kafka0, but brokers can't find each other through ZooKeeper. CHOOSE
>>> show(broker(1, "kafka3"))
| refused: KAFKA_ZOOKEEPER_CONNECT may be shared with kafka2, but brokers can't find each other through ZooKeeper. CHOOSE
>>> show(broker(1, "kafka1", zookeeper="zk1:2181"))
| refused: KAFKA_ZOOKEEPER_CONNECT may be shared with kafka0, but brokers can't find each other through ZooKeeper. CHOOSE
>>> show(broker(1, "kafka3", zookeeper="zk3:2181"))
| PLAINTEXT 0.0.0.0:9092 as kafka3:9092; http.listen=0.0.0.0:9094
| ZooKeeper isn't used, so this node is a cluster of its own. If there are others, JOIN BY HAND
>>> show(broker(1, "machine7.example"))
| PLAINTEXT 0.0.0.0:9092 as machine7.example:9092; http.listen=0.0.0.0:9094
| ZooKeeper isn't used, so this node is a cluster of its own. If there are others, JOIN BY HAND
>>> show(broker(2, "kafka", "WALRUS_JOIN_OR_FOUND=true"))
| PLAINTEXT 0.0.0.0:9092 as kafka:9092; http.listen=0.0.0.0:9094; join.or.found=true

## Controllers join each other, and only the first may found the cluster
>>> ports = "LISTENERS=PLAINTEXT://:9092,CONTROLLER://:9093 CONTROLLER_LISTENER_NAMES=CONTROLLER"
>>> show(f"{ports} NODE_ID=1 CONTROLLER_QUORUM_VOTERS=2@b:9093,1@a:9093,3@c:9093")
| PLAINTEXT 0.0.0.0:9092 as None; http.listen=0.0.0.0:9094; internal.listen=0.0.0.0:9093; join=b:9093,c:9093; join.or.found=true
| anybody who reaches 0.0.0.0:9093 can join this cluster, as in Kafka without authentication: set WALRUS_CLUSTER_SECRET, the same on all nodes
>>> show(f"{ports} BROKER_ID=2 CONTROLLER_QUORUM_VOTERS=1@a:9093,2@b:9093 WALRUS_CLUSTER_SECRET=0123456789abcdef")
| PLAINTEXT 0.0.0.0:9092 as None; http.listen=0.0.0.0:9094; internal.listen=0.0.0.0:9093; join=a:9093
>>> show("NODE_ID=2 CONTROLLER_QUORUM_VOTERS=1@[::1]:1,2@127.0.0.1:2")
| listen 0.0.0.0:9092 as localhost:9092; http.listen=0.0.0.0:9094; internal.listen=127.0.0.1:2; join=[::1]:1
>>> show(f"{ports} CONTROLLER_QUORUM_VOTERS=1@a:9093")
| PLAINTEXT 0.0.0.0:9092 as localhost:9092; http.listen=0.0.0.0:9094
>>> show(f"{ports} CONTROLLER_QUORUM_BOOTSTRAP_SERVERS=a:9093,me:9093,me:9193")
| PLAINTEXT 0.0.0.0:9092 as None; http.listen=0.0.0.0:9094; internal.listen=0.0.0.0:9093; join=a:9093,me:9193
| anybody who reaches 0.0.0.0:9093 can join this cluster, as in Kafka without authentication: set WALRUS_CLUSTER_SECRET, the same on all nodes
>>> show(f"{ports} CONTROLLER_QUORUM_BOOTSTRAP_SERVERS=a:9093 ADVERTISED_LISTENERS=PLAINTEXT://a:9092")
| PLAINTEXT 0.0.0.0:9092 as a:9092; http.listen=0.0.0.0:9094
>>> show(f"{ports} CONTROLLER_QUORUM_BOOTSTRAP_SERVERS=localhost:9093")
| PLAINTEXT 0.0.0.0:9092 as localhost:9092; http.listen=0.0.0.0:9094

## A quorum that doesn't tell the cluster is refused
>>> show("PROCESS_ROLES=Controller")
| refused: KAFKA_PROCESS_ROLES makes this node only a controller, but here each node is a broker too: remove the controllers, and keep the brokers. CHOOSE
>>> show("PROCESS_ROLES=broker NODE_ID=1 CONTROLLER_QUORUM_VOTERS=1@a:1")
| refused: KAFKA_CONTROLLER_QUORUM_VOTERS doesn't list this node as a controller, so it can't tell its cluster. CHOOSE
>>> show("CONTROLLER_QUORUM_VOTERS=1@a:1,2@b:1")
| refused: KAFKA_CONTROLLER_QUORUM_VOTERS doesn't list this node as a controller, so it can't tell its cluster. CHOOSE
>>> show("CONTROLLER_QUORUM_BOOTSTRAP_SERVERS=me:1,me:2")
| refused: KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS doesn't list this node as a controller, so it can't tell its cluster. CHOOSE
>>> show("CONTROLLER_QUORUM_VOTERS=a:1")
| refused: KAFKA_CONTROLLER_QUORUM_VOTERS must be id@host:port, or several of these separated by commas
>>> show("CONTROLLER_QUORUM_BOOTSTRAP_SERVERS=1@a:1")
| refused: KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS must be host:port, or several of these separated by commas
>>> show("NODE_ID=1 CONTROLLER_QUORUM_VOTERS=1@a:1,2@b:1 LISTENERS=SASL_PLAINTEXT://:9092")
| refused: KAFKA_CONTROLLER_QUORUM_VOTERS makes this node one of a cluster that has logins, TLS or ACLs. Nodes log in to each other with a secret: set WALRUS_CLUSTER_SECRET, the same on all nodes

## Default addresses expose no more than the user's
>>> show("")
| listen 0.0.0.0:9092 as localhost:9092; http.listen=0.0.0.0:9094
>>> show("LISTENERS=PLAINTEXT://:9094")
| PLAINTEXT 0.0.0.0:9094 as localhost:9094; http.listen=0.0.0.0:9404
>>> show("LISTENERS=PLAINTEXT://127.0.0.1:19092")
| PLAINTEXT 127.0.0.1:19092 as localhost:19092; http.listen=127.0.0.1:9094
>>> show("LISTENERS=PLAINTEXT://:0")
| PLAINTEXT 0.0.0.0:0 as None; http.listen=0.0.0.0:9094
>>> show("LISTENERS=SASL_PLAINTEXT://:9093")
| SASL_PLAINTEXT 0.0.0.0:9093 as localhost:9093; http.listen=127.0.0.1:9094
>>> show("WALRUS_LISTEN=:7000")
| listen 0.0.0.0:7000 as localhost:7000; http.listen=0.0.0.0:9094
>>> show("", 'listen = "0.0.0.0:7000"\nhttp.listen = "0.0.0.0:7001"')
| listen 0.0.0.0:9092 as localhost:9092; http.listen=0.0.0.0:9094
| http.listen in a file has no effect in the image: set WALRUS_HTTP_LISTEN
| listen in a file has no effect in the image: set WALRUS_LISTEN
>>> show("", 'listen = "127.0.0.1:7000"')
| listen 127.0.0.1:7000 as localhost:7000; http.listen=127.0.0.1:9094
>>> show("", 'listen = "10.0.0.2:7000"\nhttp.listen = "10.0.0.2:7001"')
| listen 10.0.0.2:7000 as localhost:7000; http.listen=10.0.0.2:7001
| the image's health check doesn't read http.listen from a file: set WALRUS_HTTP_LISTEN
>>> show("", 'advertised.listener = "kafka:7000"')
| listen 0.0.0.0:9092 as kafka:7000; http.listen=0.0.0.0:9094
>>> show("WALRUS_LISTENERS=PLAINTEXT://:7000")
| listen 0.0.0.0:9092 as localhost:9092; PLAINTEXT 0.0.0.0:7000 as None; http.listen=0.0.0.0:9094
>>> show("WALRUS_LISTENERS=PLAINTEXT://:7000 WALRUS_LISTEN=")
| PLAINTEXT 0.0.0.0:7000 as localhost:7000; http.listen=0.0.0.0:9094
>>> show("WALRUS_LISTENERS=PLAINTEXT://10.0.0.2:7000")
| PLAINTEXT 10.0.0.2:7000 as localhost:7000; http.listen=0.0.0.0:9094
>>> file("scripts/topics.sh", ""); show("")
| listen 0.0.0.0:9092 as localhost:9092; http.listen=0.0.0.0:9094
| the scripts in FOLDER/scripts run only if `command:` is /entrypoint.sh /run.sh

## Older images advertise a host and a port
>>> show("ADVERTISED_HOST_NAME=kafka")
| listen 0.0.0.0:9092 as kafka:9092; http.listen=0.0.0.0:9094
>>> show("ADVERTISED_HOST_NAME=kafka ADVERTISED_PORT=1")
| listen 0.0.0.0:9092 as kafka:1; http.listen=0.0.0.0:9094
>>> show("ADVERTISED_HOST_NAME=kafka LISTENERS=PLAINTEXT://:7000")
| PLAINTEXT 0.0.0.0:7000 as kafka:7000; http.listen=0.0.0.0:9094
>>> show("ADVERTISED_HOST_NAME=kafka WALRUS_ADVERTISED_LISTENER=other:1")
| listen 0.0.0.0:9092 as other:1; http.listen=0.0.0.0:9094
>>> show("ADVERTISED_HOST_NAME=kafka LISTENERS=A://:7000 LISTENER_SECURITY_PROTOCOL_MAP=A:PLAINTEXT")
| A 0.0.0.0:7000 as localhost:7000; http.listen=0.0.0.0:9094
>>> patch.setattr("walrusmq.kafka_images.settings.older_images.MAX_TOPICS", 2)
>>> show("CREATE_TOPICS=a,b:1:1:compact")
| listen 0.0.0.0:9092 as localhost:9092; http.listen=0.0.0.0:9094
>>> show("CREATE_TOPICS=a,b,c")
| refused: KAFKA_CREATE_TOPICS must list up to 2 topics as NAME:PARTITIONS:REPLICAS or NAME:PARTITIONS:REPLICAS:POLICY, separated by commas

## What decides who gets in is never ignored
>>> show("LISTENERS=PLAINTEXT://:9092 LISTENER_NAME_PLAINTEXT_MAX_CONNECTIONS=0")
| refused: KAFKA_LISTENER_NAME_PLAINTEXT_MAX_CONNECTIONS decides who gets in, but can't be set for one listener here: remove it, or set it for all listeners, without listener.name.NAME
>>> show("LISTENERS=PLAINTEXT://:9092 LISTENER_NAME_PLAINTEXT_MAX_CONNECTIONS=1 LISTENER_NAME_PLAINTEXT_NUM_NETWORK_THREADS=0")
| PLAINTEXT 0.0.0.0:9092 as localhost:9092; http.listen=0.0.0.0:9094
>>> show("LISTENERS=SASL_PLAINTEXT://:9092 LISTENER_NAME_SASL__PLAINTEXT_PRINCIPAL_BUILDER_CLASS=Mine")
| refused: KAFKA_LISTENER_NAME_SASL__PLAINTEXT_PRINCIPAL_BUILDER_CLASS decides who gets in, but can't be set for one listener here: remove it, or set it for all listeners, without listener.name.NAME
>>> tls = "LISTENERS=SSL://:9092 WALRUS_SSL_CERTIFICATE_LOCATION=c WALRUS_SSL_KEY_LOCATION=k WALRUS_SSL_CA_LOCATION=a"
>>> show(f"{tls} LISTENER_NAME_SLL_SSL_CLIENT_AUTH=REQUIRED")
| refused: KAFKA_LISTENER_NAME_SLL_SSL_CLIENT_AUTH asks for certificates, but no listener has that name
>>> show(f"{tls} LISTENER_NAME_SLL_SSL_CLIENT_AUTH=none")
| SSL 0.0.0.0:9092 as localhost:9092; http.listen=127.0.0.1:9094
>>> show(f"{tls} LISTENER_NAME_SLL_SSL_CLIENT_AUTH=required LISTENER_NAME_SSL_SSL_CLIENT_AUTH=required")
| SSL 0.0.0.0:9092 as localhost:9092; http.listen=127.0.0.1:9094
>>> show("LISTENERS=PLAINTEXT://:9092 LISTENER_NAME_SSL_SSL_CLIENT_AUTH=required")
| PLAINTEXT 0.0.0.0:9092 as localhost:9092; http.listen=0.0.0.0:9094

## A misspelt setting is refused if the right one would keep clients out
>>> show("LISTENER=SASL_PLAINTEXT://:9092")
| refused: KAFKA_LISTENER would be ignored, and let more clients in: did you mean listeners?
>>> show("LISTENER=PLAINTEXT://kafka:9092")
| refused: KAFKA_LISTENER would be ignored, and let more clients in: did you mean listeners?
>>> show("LISTENER=PLAINTEXT://kafka:9092,B://:1")
| listen 0.0.0.0:9092 as localhost:9092; http.listen=0.0.0.0:9094
>>> show("LISTENER=PLAINTEXT://10.0.0.2:9092,B://:1")
| refused: KAFKA_LISTENER would be ignored, and let more clients in: did you mean listeners?
>>> show("LISTENER=A://:1 LISTENER_SECURITY_PROTOCOL_MAP=A:SSL")
| refused: KAFKA_LISTENER would be ignored, and let more clients in: did you mean listeners?
>>> show("LISTENER=SASL_PLAINTEXT://:1 LISTENERS=PLAINTEXT://:2")
| PLAINTEXT 0.0.0.0:2 as localhost:2; http.listen=0.0.0.0:9094
>>> show("AUTHORISER_CLASS_NAME=A://:1")
| refused: KAFKA_AUTHORISER_CLASS_NAME would be ignored, and let more clients in: did you mean authorizer.class.name?
>>> show("AUTHORISER_CLASS_NAME=Mine WALRUS_AUTHORIZER=none")
| listen 0.0.0.0:9092 as localhost:9092; http.listen=0.0.0.0:9094
>>> show("SSL_CLIENT_AUTHH=required")
| refused: KAFKA_SSL_CLIENT_AUTHH would be ignored, and let more clients in: did you mean ssl.client.auth?
>>> show("SSL_CLIENT_AUTHH=none")
| listen 0.0.0.0:9092 as localhost:9092; http.listen=0.0.0.0:9094
>>> show("LISTENER_A_SSL_CLIENT_AUTH=required")
| refused: KAFKA_LISTENER_A_SSL_CLIENT_AUTH would be ignored, and let more clients in: did you mean ssl.client.auth?
>>> show("SECURITY_PROTOCOL=SSL")
| listen 0.0.0.0:9092 as localhost:9092; http.listen=0.0.0.0:9094

## No source loses the protection that it asks for
>>> file("server.properties", "listeners=SASL_PLAINTEXT://:9092")
>>> show("CFG_LISTENERS=PLAINTEXT://:9092")
| refused: listeners (file FOLDER/server.properties) asks for authentication, but the ports come from KAFKA_CFG_LISTENERS, and lack that: remove what is left over, or choose the ports with WALRUS_LISTENERS
>>> show("WALRUS_LISTENERS=PLAINTEXT://:9092")
| PLAINTEXT 0.0.0.0:9092 as localhost:9092; http.listen=0.0.0.0:9094
# Apache's image, too, lets its variables override its file.
>>> show("LISTENERS=PLAINTEXT://:9092")
| PLAINTEXT 0.0.0.0:9092 as localhost:9092; http.listen=0.0.0.0:9094
>>> file("server.properties", "listener.security.protocol.map=A:SASL_PLAINTEXT,B:PLAINTEXT")
>>> show("CFG_LISTENERS=A://:1,B://:2 CFG_LISTENER_SECURITY_PROTOCOL_MAP=A:PLAINTEXT,B:SASL_PLAINTEXT")
| refused: listener.security.protocol.map (file FOLDER/server.properties) asks for authentication, but the ports come from KAFKA_CFG_LISTENERS and KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP, and lack that: remove what is left over, or choose the ports with WALRUS_LISTENERS
>>> show("CFG_LISTENERS=A://:1,B://:2")
| A 0.0.0.0:1 as localhost:1; B 0.0.0.0:2 as None; http.listen=127.0.0.1:9094
>>> file("server.properties", "listeners=PLAINTEXT://127.0.0.1:9092")
>>> show("CFG_LISTENERS=PLAINTEXT://:9092")
| refused: listeners (file FOLDER/server.properties) asks for loopback, but the ports come from KAFKA_CFG_LISTENERS, and lack that: remove what is left over, or choose the ports with WALRUS_LISTENERS
>>> file("server.properties", "listen=127.0.0.1:9092")
>>> show("CFG_LISTENERS=PLAINTEXT://:9093")
| refused: listen (file FOLDER/server.properties) asks for loopback, but the ports come from KAFKA_CFG_LISTENERS, and lack that: remove what is left over, or choose the ports with WALRUS_LISTENERS
>>> file("server.properties", "advertised.listeners=SASL_PLAINTEXT://a:9092")
>>> show("")
| refused: advertised.listeners (file FOLDER/server.properties) asks for authentication, but no listener has that: choose the ports with WALRUS_LISTENERS
>>> file("server.properties", "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer")
>>> show("CFG_ALLOW_EVERYONE_IF_NO_ACL_FOUND=true")
| refused: authorizer.class.name (file FOLDER/server.properties) asks for protection, but KAFKA_CFG_ALLOW_EVERYONE_IF_NO_ACL_FOUND is from another source, and may let more clients in: remove that, or give both in the same way
>>> show("CFG_ALLOW_EVERYONE_IF_NO_ACL_FOUND=true WALRUS_AUTHORIZER=none")
| listen 0.0.0.0:9092 as localhost:9092; http.listen=127.0.0.1:9094
>>> (folder / "server.properties").unlink(); file("bitnami/server.properties", "listeners=SASL_PLAINTEXT://:9092")
>>> show("LISTENERS=PLAINTEXT://:9092")
| refused: listeners (file FOLDER/bitnami/server.properties) asks for authentication, but the ports come from KAFKA_LISTENERS, and lack that: remove what is left over, or choose the ports with WALRUS_LISTENERS

## Bitnami's stores have fixed names, but for a truststore that is named
>>> file("certs/kafka.keystore.pem", ""); file("certs/kafka.keystore.key", ""); file("certs/kafka.truststore.pem", "")
>>> def stores(more): return list(map(image.load(f"CFG_LISTENERS=SSL://:9092 TLS_TYPE=pem {more}").text, names))
>>> names = ["ssl.certificate.location", "ssl.key.location", "ssl.ca.location", "ssl.client.auth"]
>>> stores("")
| FOLDER/certs/kafka.keystore.pem
| FOLDER/certs/kafka.keystore.key
| FOLDER/certs/kafka.truststore.pem
| required
>>> stores("TLS_TRUSTSTORE_FILE=mine.pem TLS_CLIENT_AUTH=requested")
| FOLDER/certs/kafka.keystore.pem
| FOLDER/certs/kafka.keystore.key
| mine.pem
| requested
>>> image.load("LISTENERS=SSL://:9092 SSL_KEYSTORE_LOCATION=a.p12 SSL_KEYSTORE_PASSWORD=mine").ssl_key_password.text
| mine

## Redpanda's flags and files
>>> def redpanda(flags, more=""): return show(f"_WALRUS_REDPANDA_START='{flags}' {more}")
>>> redpanda("--kafka-addr in://:1,out://:2 --advertise-kafka-addr out://a:3 --advertise-kafka-addr other://b:1")
| IN 0.0.0.0:1 as b:1; OUT 0.0.0.0:2 as a:3; http.listen=0.0.0.0:9094
| Redpanda's settings taken: --advertise-kafka-addr, --kafka-addr, its defaults
>>> redpanda("--advertise-kafka-addr=x://a:3", "NUM_PARTITIONS=2")
| PLAINTEXT 0.0.0.0:9092 as a:3; http.listen=0.0.0.0:9094
| Redpanda's settings taken: --advertise-kafka-addr, its defaults
| like Redpanda, this node doesn't read KAFKA_* variables: use WALRUS_* variables
>>> redpanda("--seeds me,z")
| listen 0.0.0.0:9092 as localhost:9092; http.listen=0.0.0.0:9094; internal.listen=0.0.0.0:33145; join=z:33145; join.or.found=true
| Redpanda's settings taken: --seeds, its defaults
| anybody who reaches 0.0.0.0:33145 can join this cluster, as in Redpanda without authentication: set WALRUS_CLUSTER_SECRET, the same on all nodes
>>> redpanda("-s a:1,b:2 --rpc-addr 127.0.0.1:2 --advertise-rpc-addr b:2")
| listen 0.0.0.0:9092 as localhost:9092; http.listen=0.0.0.0:9094; internal.listen=127.0.0.1:2; join=a:1
| Redpanda's settings taken: --advertise-rpc-addr, --rpc-addr, --seeds, its defaults
>>> redpanda("--seeds me,z --rpc-addr 127.0.0.1")
| listen 0.0.0.0:9092 as localhost:9092; http.listen=0.0.0.0:9094; internal.listen=127.0.0.1:xxxxx; join=me:33145,z:33145
| Redpanda's settings taken: --rpc-addr, --seeds, its defaults
>>> redpanda("--seeds me,z --advertise-rpc-addr z", "WALRUS_CLUSTER_SECRET=0123456789abcdef")
| listen 0.0.0.0:9092 as localhost:9092; http.listen=0.0.0.0:9094; internal.listen=0.0.0.0:33145; join=me:33145
| Redpanda's settings taken: --advertise-rpc-addr, --seeds, its defaults
>>> redpanda("--kafka-addr :65536")
| refused: --kafka-addr (redpanda start) must be HOST:PORT or NAME://HOST:PORT, or several separated by commas
>>> redpanda("--kafka-addr a://:1|sasl")
| refused: --kafka-addr (redpanda start) asks for authentication, TLS or ACLs, which aren't read from Redpanda's settings: remove it, and set them up with WALRUS_* variables. See docs/guides/security.md
>>> redpanda("--set redpanda.kafka_api[0].port=1")
| refused: --set redpanda.kafka_api[0].port (redpanda start) isn't read: give its addresses to `redpanda start` with --kafka-addr
>>> redpanda("", "RP_BOOTSTRAP_USER=ann:secret")
| refused: RP_BOOTSTRAP_USER (environment) asks for authentication, but no listener has that: choose the ports with WALRUS_LISTENERS
>>> show("REDPANDA_KAFKA_ADDRESS=:1 REDPANDA_RPC_ADDRESS=:2")
| PLAINTEXT 0.0.0.0:1 as localhost:1; http.listen=0.0.0.0:9094; internal.listen=0.0.0.0:2
| Redpanda's settings taken: REDPANDA_KAFKA_ADDRESS, REDPANDA_RPC_ADDRESS, its defaults
| anybody who reaches 0.0.0.0:2 can join this cluster, as in Redpanda without authentication: set WALRUS_CLUSTER_SECRET, the same on all nodes
>>> show("REDPANDA_KAFKA_ADDRESS=:1 REDPANDA_RPC_ADDRESS=:2 NUM_PARTITIONS=2")
| PLAINTEXT 0.0.0.0:1 as localhost:1; http.listen=0.0.0.0:9094; internal.listen=0.0.0.0:2
| anybody who reaches 0.0.0.0:2 can join this cluster, as in Kafka without authentication: set WALRUS_CLUSTER_SECRET, the same on all nodes
>>> file("redpanda.yaml", "redpanda:\n  seed_servers:\n  rack: east # enable_sasl: true\n"); show("")
| listen 0.0.0.0:9092 as localhost:9092; http.listen=0.0.0.0:9094
| Redpanda's settings taken: its defaults, rack
| of FOLDER/redpanda.yaml, only the properties that are named as taken have an effect
>>> file("redpanda.yaml", "redpanda:\n  seed_servers:\n    - host: a\n"); show("")
| refused: seed_servers (file FOLDER/redpanda.yaml) isn't read: give its addresses to `redpanda start` with --seeds
