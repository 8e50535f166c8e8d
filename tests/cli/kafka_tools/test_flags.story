# What Kafka's tools refuse before they connect. The recorded session has the output of Kafka's own tools.
>>> from walrusmq.cli.kafka_tools import java
>>> from walrusmq.cli.kafka_tools.record_formats import DESERIALIZERS

## A line is read by Kafka's rules
$ 'C:\kafka\kafka-topics.bat' stray ' ' -version --
! walrusmq kafka-topics: this is WalrusMQ x.y.z, which follows this version of Kafka:
| 4.4.0
$ kafka-run-class
! walrusmq: there is no command 'kafka-run-class' (see `walrusmq --help`)
= exit 2
$ kafka-topics --list -- x
! walrusmq kafka-topics: -- isn't supported (see `walrusmq kafka-topics --help`)
= exit 1
$ kafka-topics –list
! walrusmq kafka-topics: –list begins with a typographic dash: type -- instead (see `walrusmq kafka-topics --help`)
= exit 1
$ kafka-topics --list=true
! walrusmq kafka-topics: --list takes no value (see `walrusmq kafka-topics --help`)
= exit 1
$ kafka-topics --list --topic
! walrusmq kafka-topics: --topic needs a value (see `walrusmq kafka-topics --help`)
= exit 1
$ kafka-topics -bogus.x=1 -list -cfoo
! walrusmq kafka-topics: -cfoo isn't supported (see `walrusmq kafka-topics --help`)
= exit 1
$ kafka-topics --list --bootstrap-server ' '
! walrusmq kafka-topics: --bootstrap-server is empty (see `walrusmq kafka-topics --help`)
= exit 1
$ kafka-topics --list --zookeeper z
! walrusmq kafka-topics: --zookeeper isn't supported: use --bootstrap-server with a broker's address (see `walrusmq kafka-topics --help`)
= exit 1
$ kafka-topics --list --command-config missing
! walrusmq kafka-topics: can't read missing: No such file or directory (see `walrusmq kafka-topics --help`)
= exit 1
$ kafka-topics --list -b a:b:c:d
! walrusmq kafka-topics: invalid value for '-b' / '--bootstrap' / '--bootstrap-server': 'a:b:c:d' isn't an address like localhost:9092 (see `walrusmq kafka-topics --help`)
= exit 1
$ kafka-console-consumer --bootstrap-server 127.0.0.1:19091 --topic t --property a=1 --formatter-property b=1
! walrusmq kafka-console-consumer: --formatter-property can't be used with --property (see `walrusmq kafka-console-consumer --help`)
= exit 1
$ kafka-console-consumer --bootstrap-server 127.0.0.1:19091 --topic t --topic u
! walrusmq kafka-console-consumer: --topic may be given only once (see `walrusmq kafka-console-consumer --help`)
= exit 1

## kafka-topics refuses flags that don't go together
$ kafka-topics --bootstrap-server 127.0.0.1:19091 --alter --topic t
! walrusmq kafka-topics: --partitions is missing (see `walrusmq kafka-topics --help`)
= exit 1
$ kafka-topics --delete --topic t
! walrusmq kafka-topics: --bootstrap-server is missing (see `walrusmq kafka-topics --help`)
= exit 1
$ kafka-topics --bootstrap-server 127.0.0.1:19091 --delete
! walrusmq kafka-topics: --topic is missing (see `walrusmq kafka-topics --help`)
= exit 1
$ kafka-topics --bootstrap-server 127.0.0.1:19091 --delete --topic t --exclude-internal
! walrusmq kafka-topics: --exclude-internal needs --list or --describe (see `walrusmq kafka-topics --help`)
= exit 1
$ kafka-topics --bootstrap-server 127.0.0.1:19091 --list --replica-assignment 1
! walrusmq kafka-topics: --replica-assignment needs --create or --alter (see `walrusmq kafka-topics --help`)
= exit 1
$ kafka-topics --bootstrap-server 127.0.0.1:19091 --describe --if-exists
! walrusmq kafka-topics: --if-exists needs --topic or --topic-id (see `walrusmq kafka-topics --help`)
= exit 1
$ kafka-topics --bootstrap-server 127.0.0.1:19091 --describe --topics-with-overrides --unavailable-partitions
! walrusmq kafka-topics: --topics-with-overrides can't be used with --unavailable-partitions (see `walrusmq kafka-topics --help`)
= exit 1
$ kafka-topics --bootstrap-server 127.0.0.1:19091 --create --topic t --replica-assignment 1 --partitions 1
! walrusmq kafka-topics: --replica-assignment can't be used with --partitions (see `walrusmq kafka-topics --help`)
= exit 1
$ kafka-topics --bootstrap-server 127.0.0.1:19091 --delete --topic t --topic u --if-not-exists
! walrusmq kafka-topics: --if-not-exists needs --create (see `walrusmq kafka-topics --help`)
= exit 1

## kafka-acls refuses flags that don't go together
$ kafka-acls --list
! walrusmq kafka-acls: --bootstrap-server is missing (see `walrusmq kafka-acls --help`)
= exit 1
$ kafka-acls --bootstrap-server 127.0.0.1:19091 --list --deny-host h
! walrusmq kafka-acls: --list can't be used with --deny-host (see `walrusmq kafka-acls --help`)
= exit 1
$ kafka-acls --bootstrap-server 127.0.0.1:19091 --add --principal User:a
! walrusmq kafka-acls: --principal needs --list (see `walrusmq kafka-acls --help`)
= exit 1
$ kafka-acls --bootstrap-server 127.0.0.1:19091 --add --idempotent
! walrusmq kafka-acls: --idempotent needs --producer (see `walrusmq kafka-acls --help`)
= exit 1
$ kafka-acls --bootstrap-server 127.0.0.1:19091 --add --producer --operation Read
! walrusmq kafka-acls: --producer can't be used with --operation (see `walrusmq kafka-acls --help`)
= exit 1
$ kafka-acls --bootstrap-server 127.0.0.1:19091 --add --producer
! walrusmq kafka-acls: --producer needs --topic (see `walrusmq kafka-acls --help`)
= exit 1
$ kafka-acls --bootstrap-server 127.0.0.1:19091 --add --consumer --topic t --group g --cluster
! walrusmq kafka-acls: --consumer can't be used with --cluster (see `walrusmq kafka-acls --help`)
= exit 1
$ kafka-acls --bootstrap-server 127.0.0.1:19091 --remove --topic t --operation Read
! walrusmq kafka-acls: --operation needs --allow-principal or --deny-principal (see `walrusmq kafka-acls --help`)
= exit 1
$ kafka-acls --bootstrap-server 127.0.0.1:19091 --remove --topic t --producer
! walrusmq kafka-acls: --producer needs --allow-principal or --deny-principal (see `walrusmq kafka-acls --help`)
= exit 1

## kafka-consumer-groups refuses flags that don't go together
$ kafka-consumer-groups --list
! walrusmq kafka-consumer-groups: --bootstrap-server is missing (see `walrusmq kafka-consumer-groups --help`)
= exit 1
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --list --members
! walrusmq kafka-consumer-groups: --members needs --describe (see `walrusmq kafka-consumer-groups --help`)
= exit 1
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --list --verbose
! walrusmq kafka-consumer-groups: --verbose needs --describe (see `walrusmq kafka-consumer-groups --help`)
= exit 1
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --delete --state
! walrusmq kafka-consumer-groups: --state needs --describe or --list (see `walrusmq kafka-consumer-groups --help`)
= exit 1
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --describe --type
! walrusmq kafka-consumer-groups: --type needs --list (see `walrusmq kafka-consumer-groups --help`)
= exit 1
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --describe --members --state
! walrusmq kafka-consumer-groups: --members can't be used with --state (see `walrusmq kafka-consumer-groups --help`)
= exit 1
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --describe --offsets --state
! walrusmq kafka-consumer-groups: --offsets can't be used with --state (see `walrusmq kafka-consumer-groups --help`)
= exit 1
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --list --group g
! walrusmq kafka-consumer-groups: --group can't be used with --list (see `walrusmq kafka-consumer-groups --help`)
= exit 1
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --list --topic t
! walrusmq kafka-consumer-groups: --topic can't be used with --list (see `walrusmq kafka-consumer-groups --help`)
= exit 1
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --delete --group g --dry-run
! walrusmq kafka-consumer-groups: --dry-run can't be used with --delete (see `walrusmq kafka-consumer-groups --help`)
= exit 1
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --delete-offsets --group g
! walrusmq kafka-consumer-groups: --topic is missing (see `walrusmq kafka-consumer-groups --help`)
= exit 1
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --delete
! walrusmq kafka-consumer-groups: --delete needs --group or --all-groups (see `walrusmq kafka-consumer-groups --help`)
= exit 1
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --describe --group g --state Stable
! walrusmq kafka-consumer-groups: with --describe, --state takes no value (see `walrusmq kafka-consumer-groups --help`)
= exit 1
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --list --timeout 0
! walrusmq kafka-consumer-groups: --timeout takes a whole number from 1 to 2147483647, not '0' (see `walrusmq kafka-consumer-groups --help`)
= exit 1

## kafka-configs refuses flags that don't go together
$ kafka-configs --describe
! walrusmq kafka-configs: --bootstrap-server is missing (see `walrusmq kafka-configs --help`)
= exit 1
$ kafka-configs --bootstrap-server 127.0.0.1:19091 --describe --topic t --add-config a=1
! walrusmq kafka-configs: --describe can't be used with --add-config (see `walrusmq kafka-configs --help`)
= exit 1
$ kafka-configs --bootstrap-server 127.0.0.1:19091 --alter --add-config a=1 --add-config-file f
! walrusmq kafka-configs: --add-config can't be used with --add-config-file (see `walrusmq kafka-configs --help`)
= exit 1
$ kafka-configs --bootstrap-server 127.0.0.1:19091 --describe --topic t --entity-type topics
! walrusmq kafka-configs: --entity-type can't be used with --topic (see `walrusmq kafka-configs --help`)
= exit 1
$ kafka-configs --bootstrap-server 127.0.0.1:19091 --describe
! walrusmq kafka-configs: --entity-type must be one of topics, brokers, broker-loggers, client-metrics, groups, users, clients, ips (see `walrusmq kafka-configs --help`)
= exit 1
$ kafka-configs --bootstrap-server 127.0.0.1:19091 --describe --topic t --user u
! walrusmq kafka-configs: only the entity types users and clients can be used together (see `walrusmq kafka-configs --help`)
= exit 1
$ kafka-configs --bootstrap-server 127.0.0.1:19091 --describe --entity-type topics --entity-name a --entity-name b
! walrusmq kafka-configs: there are more entity names than entity types (see `walrusmq kafka-configs --help`)
= exit 1
$ kafka-configs --bootstrap-server 127.0.0.1:19091 --describe --entity-type topics --entity-default
! walrusmq kafka-configs: --entity-type topics needs --entity-name (see `walrusmq kafka-configs --help`)
= exit 1
$ kafka-configs --bootstrap-server 127.0.0.1:19091 --describe --entity-type broker-loggers
! walrusmq kafka-configs: --entity-type broker-loggers needs --entity-name (see `walrusmq kafka-configs --help`)
= exit 1
$ kafka-configs --bootstrap-server 127.0.0.1:19091 --describe --broker x
! walrusmq kafka-configs: a broker's --entity-name takes a whole number, not 'x' (see `walrusmq kafka-configs --help`)
= exit 1
$ kafka-configs --bootstrap-server 127.0.0.1:19091 --describe --topic 'a b'
! walrusmq kafka-configs: 127.0.0.1:19091: nothing listens there: start the broker, or check the port. Trying again.
! walrusmq kafka-configs: 127.0.0.1:19091: nothing listens there: start the broker, or check the port
= exit 1 after 59 s
$ kafka-configs --bootstrap-server 127.0.0.1:19091 --alter --entity-type users --add-config a=1
! walrusmq kafka-configs: --alter needs --entity-name or --entity-default for each --entity-type (see `walrusmq kafka-configs --help`)
= exit 1
$ kafka-configs --bootstrap-server 127.0.0.1:19091 --alter --topic t --add-config 'a b=1'
! walrusmq kafka-configs: --add-config takes name=value, or name=[a,b] for a value with commas (see `walrusmq kafka-configs --help`)
= exit 1
$ kafka-configs --bootstrap-server 127.0.0.1:19091 --alter --topic t --add-config a=1=2
! walrusmq kafka-configs: --add-config takes name=value, or name=[a,b] for a value with commas (see `walrusmq kafka-configs --help`)
= exit 1
$ kafka-configs --bootstrap-server 127.0.0.1:19091 --alter --topic t --add-config a=1, --delete-config 'b, a'
! walrusmq kafka-configs: a can't be both added and deleted (see `walrusmq kafka-configs --help`)
= exit 1

## kafka-get-offsets refuses flags that don't go together
$ kafka-get-offsets --topic t
! walrusmq kafka-get-offsets: --bootstrap-server is missing (see `walrusmq kafka-get-offsets --help`)
= exit 1
$ kafka-get-offsets --bootstrap-server 127.0.0.1:19091 --topic t --topic-partitions t
! walrusmq kafka-get-offsets: --topic-partitions can't be used with --topic (see `walrusmq kafka-get-offsets --help`)
= exit 1
$ kafka-get-offsets --bootstrap-server 127.0.0.1:19091 --offsets 2
! walrusmq kafka-get-offsets: --offsets can only be 1 (see `walrusmq kafka-get-offsets --help`)
= exit 1
$ kafka-get-offsets --bootstrap-server 127.0.0.1:19091 --time -7
! walrusmq kafka-get-offsets: --time takes ms since 1970, or one of latest, earliest, max-timestamp, earliest-local, latest-tiered, earliest-pending-upload, not '-7' (see `walrusmq kafka-get-offsets --help`)
= exit 1
$ kafka-get-offsets --bootstrap-server 127.0.0.1:19091 --topic '[a&&b]'
! walrusmq kafka-get-offsets: [a&&b] is an invalid regex (see `walrusmq kafka-get-offsets --help`)
= exit 1
$ kafka-get-offsets --bootstrap-server 127.0.0.1:19091 --topic-partitions t:x
! walrusmq kafka-get-offsets: --topic-partitions takes rules such as orders, orders:0 or orders:2-5, not 't:x' (see `walrusmq kafka-get-offsets --help`)
= exit 1
$ kafka-get-offsets --bootstrap-server 127.0.0.1:19091 --partitions x
! walrusmq kafka-get-offsets: --partitions takes a whole number, not 'x' (see `walrusmq kafka-get-offsets --help`)
= exit 1

## The console consumer refuses what it can't do
$ kafka-console-consumer --topic t
! walrusmq kafka-console-consumer: --bootstrap-server is missing (see `walrusmq kafka-console-consumer --help`)
= exit 1
$ kafka-console-consumer --bootstrap-server 127.0.0.1:19091 --include t --partition 0
! walrusmq kafka-console-consumer: --partition needs --topic (see `walrusmq kafka-console-consumer --help`)
= exit 1
$ kafka-console-consumer --bootstrap-server 127.0.0.1:19091 --topic t --partition 0 --offset 1 --from-beginning
! walrusmq kafka-console-consumer: --offset can't be used with --from-beginning (see `walrusmq kafka-console-consumer --help`)
= exit 1
$ kafka-console-consumer --bootstrap-server 127.0.0.1:19091 --topic t --partition -1
! walrusmq kafka-console-consumer: --partition takes a whole number from 0 to 2147483647, not '-1' (see `walrusmq kafka-console-consumer --help`)
= exit 1
$ kafka-console-consumer --bootstrap-server 127.0.0.1:19091 --topic t --partition 0 --offset -1
! walrusmq kafka-console-consumer: --offset takes a whole number from 0 to 9223372036854775807, not '-1' (see `walrusmq kafka-console-consumer --help`)
= exit 1
$ kafka-console-consumer --bootstrap-server 127.0.0.1:19091 --include '('
! walrusmq kafka-console-consumer: --include: ( is an invalid regex (see `walrusmq kafka-console-consumer --help`)
= exit 1
$ kafka-console-consumer --bootstrap-server 127.0.0.1:19091 --topic t --formatter my.DefaultMessageFormatter
! walrusmq kafka-console-consumer: --formatter my.DefaultMessageFormatter isn't supported: use Kafka's DefaultMessageFormatter, LoggingMessageFormatter, NoOpMessageFormatter (see `walrusmq kafka-console-consumer --help`)
= exit 1
$ kafka-console-consumer --bootstrap-server 127.0.0.1:19091 --topic t --formatter kafka.tools.Other
! walrusmq kafka-console-consumer: --formatter kafka.tools.Other isn't supported: use Kafka's DefaultMessageFormatter, LoggingMessageFormatter, NoOpMessageFormatter (see `walrusmq kafka-console-consumer --help`)
= exit 1
$ kafka-console-consumer --bootstrap-server 127.0.0.1:19091 --topic t --key-deserializer my.Own
! walrusmq kafka-console-consumer: the deserializer my.Own isn't supported: use Kafka's own for String, UUID, Short, Integer, Long, Float, Double, Bytes (see `walrusmq kafka-console-consumer --help`)
= exit 1
$ kafka-console-consumer --bootstrap-server 127.0.0.1:19091 --topic t --command-property group.id=a --group b
! walrusmq kafka-console-consumer: --group and the property group.id name different groups (see `walrusmq kafka-console-consumer --help`)
= exit 1
$ kafka-console-consumer --bootstrap-server 127.0.0.1:19091 --topic t --group ''
! walrusmq kafka-console-consumer: a group's name must be printable text of 1 to 32767 bytes (see `walrusmq kafka-console-consumer --help`)
= exit 1
$ kafka-console-consumer --bootstrap-server 127.0.0.1:19091 --topic t --group 'a	b'
! walrusmq kafka-console-consumer: a group's name must be printable text of 1 to 32767 bytes (see `walrusmq kafka-console-consumer --help`)
= exit 1
$ kafka-console-consumer --bootstrap-server 127.0.0.1:19091 --topic t --isolation-level none
! Processed a total of 0 messages
! walrusmq kafka-console-consumer: isolation_level must be "read_committed" or "read_uncommitted", not 'none' (see `walrusmq kafka-console-consumer --help`)
= exit 1
$ kafka-console-consumer --bootstrap-server 127.0.0.1:19091 --topic t --command-property interceptor.classes=a
! walrusmq kafka-console-consumer: the property interceptor.classes isn't supported (see `walrusmq kafka-console-consumer --help`)
= exit 1
$ kafka-console-consumer --bootstrap-server 127.0.0.1:19091 --topic t --command-property auto.offset.reset=none
! walrusmq kafka-console-consumer: auto.offset.reset=none isn't supported: use earliest, latest, or by_duration:PT1H (see `walrusmq kafka-console-consumer --help`)
= exit 1
$ kafka-console-consumer --bootstrap-server 127.0.0.1:19091 --topic t --command-property auto.offset.reset=by_duration:1h
! walrusmq kafka-console-consumer: auto.offset.reset=by_duration:1h isn't supported: use earliest, latest, or by_duration:PT1H (see `walrusmq kafka-console-consumer --help`)
= exit 1
$ kafka-console-consumer --bootstrap-server 127.0.0.1:19091 --topic t --command-property auto.offset.reset=since:PT1H
! walrusmq kafka-console-consumer: auto.offset.reset=since:PT1H isn't supported: use earliest, latest, or by_duration:PT1H (see `walrusmq kafka-console-consumer --help`)
= exit 1
$ kafka-console-consumer --bootstrap-server 127.0.0.1:19091 --topic t --command-property group.protocol=share
! walrusmq kafka-console-consumer: group.protocol must be classic or consumer, not 'share' (see `walrusmq kafka-console-consumer --help`)
= exit 1
$ kafka-console-consumer --bootstrap-server 127.0.0.1:19091 --topic t --command-property max.poll.records=0
! walrusmq kafka-console-consumer: max.poll.records takes a whole number from 1 to 2147483647, not '0' (see `walrusmq kafka-console-consumer --help`)
= exit 1
$ kafka-console-consumer --bootstrap-server 127.0.0.1:19091 --topic t --command-property max.poll.records=2147483648
! walrusmq kafka-console-consumer: max.poll.records takes a whole number from 1 to 2147483647, not '2147483648' (see `walrusmq kafka-console-consumer --help`)
= exit 1
$ kafka-console-consumer --bootstrap-server 127.0.0.1:19091 --topic t --command-property partition.assignment.strategy=my.Own
! walrusmq kafka-console-consumer: partition.assignment.strategy can only have Kafka's RangeAssignor, RoundRobinAssignor, StickyAssignor, CooperativeStickyAssignor (see `walrusmq kafka-console-consumer --help`)
= exit 1

## The console producer refuses what it can't do
$ kafka-console-producer --bootstrap-server 127.0.0.1:19091 --topic t --line-reader my.Own
! walrusmq kafka-console-producer: --line-reader my.Own isn't supported: use org.apache.kafka.tools.LineMessageReader (see `walrusmq kafka-console-producer --help`)
= exit 1
$ kafka-console-producer --bootstrap-server 127.0.0.1:19091 --topic t --request-required-acks 2
! walrusmq kafka-console-producer: acks must be all, -1, 1 or 0, not '2' (see `walrusmq kafka-console-producer --help`)
= exit 1
$ kafka-console-producer --bootstrap-server 127.0.0.1:19091 --topic t --command-property transactional.id=a
! walrusmq kafka-console-producer: the property transactional.id isn't supported (see `walrusmq kafka-console-producer --help`)
= exit 1
$ kafka-console-producer --bootstrap-server 127.0.0.1:19091 --topic t --command-property partitioner.class=my.Own
! walrusmq kafka-console-producer: partitioner.class can only be org.apache.kafka.clients.producer.RoundRobinPartitioner (see `walrusmq kafka-console-producer --help`)
= exit 1
$ kafka-console-producer --bootstrap-server 127.0.0.1:19091 --topic t --compression-codec zip
! walrusmq kafka-console-producer: compression_type must be one of none, gzip, snappy, lz4, zstd, not 'zip'
= exit 1
$ kafka-console-producer --bootstrap-server 127.0.0.1:19091 --topic t --max-memory-bytes 0
! walrusmq kafka-console-producer: max_buffer_bytes must be above 0, not 0 (see `walrusmq kafka-console-producer --help`)
= exit 1
$ kafka-console-producer --bootstrap-server 127.0.0.1:19091 --topic t --timeout -1
! walrusmq kafka-console-producer: --timeout takes a whole number from 0 to 9223372036854775807, not '-1' (see `walrusmq kafka-console-producer --help`)
= exit 1
$ kafka-console-producer --bootstrap-server 127.0.0.1:19091 --topic t --reader-property null.marker=,
! walrusmq kafka-console-producer: headers.separator and null.marker must differ (see `walrusmq kafka-console-producer --help`)
= exit 1
$ kafka-console-producer --bootstrap-server 127.0.0.1:19091 --topic t --reader-property null.marker=- --reader-property key.separator=-
! walrusmq kafka-console-producer: key.separator and null.marker must differ (see `walrusmq kafka-console-producer --help`)
= exit 1
$ kafka-console-producer --bootstrap-server 127.0.0.1:19091 --topic t --reader-property headers.separator=(
! walrusmq kafka-console-producer: headers.separator: ( is an invalid regex (see `walrusmq kafka-console-producer --help`)
= exit 1

## Numbers, maps and errors are written as Java writes them
>>> " ".join(map(java.format_double, (0.0, 0.001, 0.00099, 9999999, 1e7, -1.5e300, float("nan"), float("-inf"))))
| 0.0 0.001 9.9E-4 9999999.0 1.0E7 -1.5E300 NaN -Infinity
>>> " ".join(DESERIALIZERS["Float"](bytes.fromhex(text)) for text in ("3dcccccd", "7f7fffff", "00000001", "3f800001", "41200001", "42f7936d", "7f800000"))
| 0.1 3.4028235E38 1.0E-45 1.0000001 10.000001 123.78794 Infinity
>>> DESERIALIZERS["Bytes"](b"\x1f ~\x7f\\")
| \x1F ~\x7F\x5C
>>> ["".join(java.in_map_order("zyxwvutsrqAB0"[:count], is_presized=is_presized)) for count in (3, 12, 13) for is_presized in (False, True)]
| xyz
| xyz
| qArBstuvwxyz
| qArBstuvwxyz
| AB0qrstuvwxyz
| AB0qrstuvwxyz
>>> " ".join(map(str, java.in_map_order(TopicPartition(name, index) for name in ("orders", "é") for index in range(3))))
| é-2 orders-0 é-1 orders-1 é-0 orders-2
