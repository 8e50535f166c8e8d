# The container image's stand-ins for the commands that health checks and start scripts call.
>>> from walrusmq.kafka_images.commands import kafka_start, kafka_tools, rpk, zookeeper
>>> use(kafka_tools.main)

## Health checks wait for the cluster, and then report it
>>> start(broker_rack="east"); mask(r"(?<=HighWatermark: {10})\d+|(?<=127\.0\.0\.1  )\d{5}")
$ rpk topic create a b -p 2 -r 1 -c retention.ms=-1 -X admin.hosts=h
| a  OK
| b  OK
$ rpk topic create a c
| a  TOPIC_ALREADY_EXISTS
| c  OK
! rpk topic create: these topics exist already: a
= exit 1
$ rpk topic create c --if-not-exists
| c  TOPIC_ALREADY_EXISTS
$ rpk topic create 'bad name'
! rpk topic create: creating topic bad name: Topic name is invalid: 'bad name' contains one or more characters other than ASCII alphanumerics, '.', '_' and '-'
= exit 1
$ rpk topic create d -c retention.ms -c a=b
! rpk topic create: --topic-config must be NAME=VALUE (see `rpk topic create --help`)
= exit 2
>>> commit("g", a=[0]); alter("Metadata", {"name": "c"}, partitions=[])
$ rpk topic ls --brokers a:b:c:d -X brokers=127.0.0.1:19091,127.0.0.1:19099
| NAME  PARTITIONS  REPLICAS
| a  2  1
| b  2  1
$ rpk cluster info --brokers a:b:c:d
! rpk cluster info: 'a:b:c:d' isn't an address like localhost:9092 (see `rpk cluster info --help`)
= exit 2
$ rpk cluster info -X user=ada
! rpk cluster info: -X takes only brokers here: use the command `walrusmq` (see `rpk cluster info --help`)
= exit 2
$ rpk cluster status
| CLUSTER
| =======
| xxxxxxxxxxxxxxxxxxxxxx
|
| BROKERS
| =======
| ID  HOST  PORT
| 1   127.0.0.1  xxxxx
$ rpk cluster health -w
! rpk cluster health: --watch needs --exit-when-healthy (see `rpk cluster health --help`)
= exit 2
>>> alter("Metadata", leader_id=0)
$ rpk cluster health
| Healthy:                          true
>>> leaderless("a", 0, 1)
$ rpk cluster health
| Healthy:                          false
! rpk cluster health: partitions without a leader: 2
= exit 1
>>> leaderless("a", 0, times=4)
$ rpk cluster health -e -w
| Healthy:                          true
= after 2 s
>>> leaderless("a", 0); patch.setattr(rpk, "MAX_WAIT_S", 2)
$ rpk cluster health -e
| Healthy:                          false
! rpk cluster health: partitions without a leader: 1
= exit 1 after 2 s
$ kafka-broker-api-versions
| 127.0.0.1:19091 (id: 1 rack: east)
$ kafka-metadata-quorum describe --status
| ClusterId:              xxxxxxxxxxxxxxxxxxxxxx
| LeaderId:               1
| LeaderEpoch:            1
| HighWatermark:          x
| CurrentVoters:          [1]
| CurrentObservers:       []
>>> refuse("DescribeQuorum", "CLUSTER_AUTHORIZATION_FAILED")
$ kafka-metadata-quorum describe --status
! kafka-metadata-quorum: describing the quorum: CLUSTER_AUTHORIZATION_FAILED (the broker's ACLs don't allow this)
= exit 1
>>> refuse("DescribeQuorum", "NOT_LEADER_OR_FOLLOWER", {"partition_index": 0})
$ kafka-metadata-quorum describe --status
! kafka-metadata-quorum: describing the quorum: NOT_LEADER_OR_FOLLOWER
= exit 1
>>> lose("ApiVersions", "refused", times=2)
$ cub kafka-ready 1 9
= after 1 s
>>> lose("ApiVersions", "refused")
$ cub kafka-ready 1 1
! cub kafka-ready: the cluster isn't ready after 1 s: ApiVersions failed (refused)
= exit 1 after 1 s
$ cub kafka-ready 2 1
! cub kafka-ready: the cluster isn't ready after 1 s: it has 1 of 2 brokers
= exit 1 after 1 s
>>> before("ApiVersions", lambda: sleep(5))
$ cub kafka-ready 1 1
! cub kafka-ready: the cluster isn't ready after 1 s: no broker has answered
= exit 1 after 1 s
>>> patch.setattr(kafka_tools, "dial_blocking", lambda *given: print(*given) or open("probe", "w"))
$ nc -zv -w 3 -v h 1
| h 1 3.0
! Connection to h 1 port [tcp/*] succeeded!
$ nc -z h 1
| h 1 10.0

## The users of kafka-storage can log in after the first start
>>> setenv("WALRUS_DATA_DIR", "node-1"); file("server.properties", ""); mask(r"(?<=^\| E)\S{21}$")
$ kafka-storage random-uuid
| Exxxxxxxxxxxxxxxxxxxxx
$ kafka-storage format -c server.properties -g -g
! kafka-storage format: these flags have no effect: --ignore-formatted
$ kafka-storage format -c server.properties -S 'SCRAM-SHA-999=[name=a,password=b]'
! kafka-storage format: --add-scram must look like SCRAM-SHA-256=[name=NAME,password=PASSWORD] (see `kafka-storage format --help`)
= exit 2
$ kafka-storage format -c server.properties -S 'SCRAM-SHA-256=[name=a,name=b,password=b]'
! kafka-storage format: --add-scram must look like SCRAM-SHA-256=[name=NAME,password=PASSWORD] (see `kafka-storage format --help`)
= exit 2
$ kafka-storage format -c server.properties -S 'SCRAM-SHA-256=[name=a,password=]'
! kafka-storage format: --add-scram must look like SCRAM-SHA-256=[name=NAME,password=PASSWORD] (see `kafka-storage format --help`)
= exit 2
$ kafka-storage format -c server.properties -S 'SCRAM-SHA-256=[name=a,saltedpassword=YQ==]'
! kafka-storage format: --add-scram must look like SCRAM-SHA-256=[name=NAME,password=PASSWORD] (see `kafka-storage format --help`)
= exit 2
$ kafka-storage format -c server.properties -S 'SCRAM-SHA-256=[name=a,salt=YQ==]'
! kafka-storage format: --add-scram must look like SCRAM-SHA-256=[name=NAME,password=PASSWORD] (see `kafka-storage format --help`)
= exit 2
$ kafka-storage format -c server.properties -S 'SCRAM-SHA-256=[name=a,password=b,salt=Y Q==]'
! kafka-storage format: --add-scram must look like SCRAM-SHA-256=[name=NAME,password=PASSWORD] (see `kafka-storage format --help`)
= exit 2
$ kafka-storage format -c server.properties -S 'SCRAM-SHA-256=[name=a,salt=YQ==,saltedpassword=Y Q==]'
! kafka-storage format: --add-scram must look like SCRAM-SHA-256=[name=NAME,password=PASSWORD] (see `kafka-storage format --help`)
= exit 2
$ kafka-storage format -c server.properties -S 'SCRAM-SHA-256=[name=a,password=b,iterations=1]'
! kafka-storage format: --add-scram: Too few iterations (see `kafka-storage format --help`)
= exit 2
$ kafka-storage format -c server.properties -S 'SCRAM-SHA-256=[name="ada",password="oysters",iterations=5000]' -S 'SCRAM-SHA-512=[name=ada,password=clams]' -S 'SCRAM-SHA-256=[name=bob,salt=YQ==,saltedpassword=YWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWE=]'
>>> start(listeners=f"SASL_PLAINTEXT://{address}", listen=None); setenv("WALRUS_PASSWORD", "oysters")
$ kafka-storage format -c server.properties -S 'SCRAM-SHA-256=[name=cy,password=b]'
! node-1 is in use already, so --add-scram has no effect: use `walrusmq users add NAME`
>>> from walrusmq.cli import main; use(main)
$ users list --json --user ada
| (indented) [{"user": "ada", "iterations": {"SCRAM-SHA-256": 5000, "SCRAM-SHA-512": 4096}}, {"user": "bob", "iterations": {"SCRAM-SHA-256": 4096}}]

## ZooKeeper's port stays open, and answers nothing
>>> from unittest.mock import MagicMock
>>> def listen(address):
...     if address[1] == 1:
...         raise OSError("it is taken")
...     connection = MagicMock(close=lambda: print("closed a connection"))
...     return MagicMock(accept=MagicMock(side_effect=[(connection, "peer"), (connection, "peer"), kafka_tools.Exit(0)]))
>>> patch.setattr(zookeeper.socket, "create_server", listen); file("own", "x=1\nclientPort=2182 \nclientPort=3"); file("taken", "clientPort=1")
$ zookeeper-server-start.sh missing
| WalrusMQ needs no ZooKeeper. Port 2181 is open only for tools that wait for it, and answers nothing.
| closed a connection
| closed a connection
$ zookeeper-server-start.sh own
| WalrusMQ needs no ZooKeeper. Port 2182 is open only for tools that wait for it, and answers nothing.
| closed a connection
| closed a connection
$ zookeeper-server-start.sh taken
! zookeeper-server-start: can't listen on port 1: it is taken
= exit 1

## The image's files are installed where Kafka's images have them
>>> import os
>>> from types import SimpleNamespace
>>> root = folder / "root"; (root / "usr/bin").mkdir(parents=True); (root / "bin").mkdir()
>>> def inside(path):
...     return root / path.lstrip("/")
>>> rooted = SimpleNamespace(path=os.path, makedirs=lambda path, **more: os.makedirs(inside(path), **more), chmod=lambda path, mode: os.chmod(inside(path), mode), symlink=lambda target, path: os.symlink(target, inside(path)))
>>> patch.setattr(kafka_start, "os", rooted); patch.setattr(kafka_start, "Path", inside); patch.setattr(kafka_start, "TOOLS", ("topics",))
>>> patch.setattr(kafka_start, "shutil", SimpleNamespace(which=lambda name: name if name == "dub" else None)); old_mask = os.umask(0o022)
>>> kafka_start.install(); _ = os.umask(old_mask); kinds = {}
>>> for path in sorted(root.rglob("*")):
...     kind = f"links to {os.readlink(path)}" if path.is_symlink() else f"{path.stat().st_mode:o}"
...     kinds.setdefault(kind, []).append(f"/{path.relative_to(root)}")
>>> [f"{kind}: {' '.join(paths)}" for kind, paths in kinds.items()]; inside("/run.sh").read_text()
| 100777: /__cacert_entrypoint.sh /entrypoint.sh /etc/confluent/docker/bash-config /etc/confluent/docker/configure /etc/confluent/docker/ensure /etc/confluent/docker/launch /etc/confluent/docker/run /etc/kafka/docker/bash-config /etc/kafka/docker/configure /etc/kafka/docker/configureDefaults /etc/kafka/docker/launch /etc/kafka/docker/run /opt/bitnami/scripts/kafka/entrypoint.sh /opt/bitnami/scripts/kafka/run.sh /opt/bitnami/scripts/kafka/setup.sh /opt/bitnami/scripts/kafka-env.sh /run.sh
| 40755: /bin /etc /etc/confluent /opt /opt/bitnami /opt/bitnami/kafka /opt/kafka/bin /opt/kafka/samples /usr /usr/bin /usr/local /usr/local/bin
| links to /opt/kafka/bin/stand-in: /bin/kafka-topics.sh /opt/kafka/bin/kafka-topics.sh /opt/kafka/bin/zookeeper-server-start.sh /usr/bin/cub /usr/bin/kafka-topics /usr/bin/nc /usr/bin/redpanda /usr/bin/rpk /usr/bin/zookeeper-server-start /usr/local/bin/kafka-topics.sh
| 40777: /etc/confluent/docker /etc/kafka /etc/kafka/docker /etc/kafka/kraft /etc/kafka/secrets /opt/bitnami/kafka/config /opt/bitnami/kafka/config/certs /opt/bitnami/scripts /opt/bitnami/scripts/kafka /opt/kafka/config /opt/kafka/config/kraft
| links to /opt/kafka/samples/5: /etc/kafka/docker/server.properties
| links to /opt/kafka/samples/0: /etc/kafka/kafka.properties
| links to /opt/kafka/samples/2: /etc/kafka/kraft/server.properties
| links to /opt/kafka/samples/1: /etc/kafka/server.properties
| links to /opt/kafka/bin: /opt/bitnami/kafka/bin
| links to /opt/kafka/samples/6: /opt/bitnami/kafka/config/server.properties
| 41777: /opt/kafka
| 100755: /opt/kafka/bin/stand-in
| links to /opt/kafka/samples/4: /opt/kafka/config/kraft/server.properties
| links to /opt/kafka/samples/3: /opt/kafka/config/server.properties
| 100666: /opt/kafka/samples/0 /opt/kafka/samples/1 /opt/kafka/samples/2 /opt/kafka/samples/3 /opt/kafka/samples/4 /opt/kafka/samples/5 /opt/kafka/samples/6
| #!/bin/bash
| exec /opt/bitnami/scripts/kafka/run.sh "$@"
|
