# The console producer and consumer: their settings, waits and failures. (medium)
>>> start(group_initial_rebalance_delay_ms=0); topic("t")
>>> def properties(**given):
...     file("p", "".join(f"{name.replace('_', '.')}={value}\n" for name, value in given.items()))

## The consumer's properties become its settings
>>> send("t", "a", ago_s=3601); send("t", "bc"); show_settings(Consumer); mask(r"(?<=console-consumer-)\d+")
$ kafka-console-consumer --bootstrap-server 127.0.0.1:19091 --topic t --from-beginning --max-messages 1
~ Consumer('t', assignors=['range', 'cooperative-sticky'], auto_offset_reset='earliest', client_id='console-consumer', enable_auto_commit=False, group='console-consumer-xxxxx', group_instance_id=None, group_protocol='classic', isolation_level='read_uncommitted', rack=None, request_timeout_ms=30000, session_timeout_ms=45000, unreachable_timeout_ms=None)
| a
! Processed a total of 1 messages
>>> properties(group_id="g", client_id="me", client_rack="east", request_timeout_ms=900, isolation_level="READ_COMMITTED", auto_offset_reset="by_duration:PT1H", max_poll_interval_ms=70000, session_timeout_ms=8000, heartbeat_interval_ms=700, partition_assignment_strategy="org.apache.kafka.clients.consumer.StickyAssignor, RoundRobinAssignor", fetch_min_bytes=1)
$ kafka-console-consumer --bootstrap-server 127.0.0.1:19091 --topic t --command-config p --max-messages 1
! walrusmq kafka-console-consumer: these properties have no effect here: fetch.min.bytes
~ Consumer('t', assignors=['sticky', 'roundrobin'], auto_offset_reset=1769857200000, client_id='me', enable_auto_commit=False, group='g', group_instance_id=None, group_protocol='classic', heartbeat_interval_ms=700, isolation_level='read_committed', rack='east', rebalance_timeout_ms=70000, request_timeout_ms=900, session_timeout_ms=8000, unreachable_timeout_ms=None)
| b
! Processed a total of 1 messages
>>> offsets("g"); properties(group_protocol="consumer", group_remote_assignor="range", group_instance_id="i", auto_offset_reset="by_duration:P99999D", enable_auto_commit="true", isolation_level="read_committed"); watch("OffsetCommit")
| t-0@2
$ kafka-console-consumer --bootstrap-server 127.0.0.1:19091 --topic t --command-config p --max-messages 1 --isolation-level read_uncommitted
~ Consumer('t', assignors=['range'], auto_offset_reset=0, client_id='console-consumer', enable_auto_commit=False, group='console-consumer-xxxxx', group_instance_id='i', group_protocol='consumer', isolation_level='read_uncommitted', rack=None, request_timeout_ms=30000, unreachable_timeout_ms=None)
| a
~ 0 s: OffsetCommit
! Processed a total of 1 messages
>>> properties(group_protocol="consumer", enable_auto_commit="false", auto_commit_interval_ms=5); watch("OffsetCommit")
$ kafka-console-consumer --bootstrap-server 127.0.0.1:19091 --topic t --command-config p --group h --timeout-ms 0
! walrusmq kafka-console-consumer: these properties have no effect here: auto.commit.interval.ms
~ Consumer('t', auto_offset_reset=datetime.datetime(9999, 1, 1, 0, 0, tzinfo=datetime.timezone.utc), client_id='console-consumer', enable_auto_commit=False, group='h', group_instance_id=None, group_protocol='consumer', isolation_level='read_uncommitted', rack=None, request_timeout_ms=30000, unreachable_timeout_ms=None)
! walrusmq kafka-console-consumer: no record has arrived within --timeout-ms [org.apache.kafka.common.errors.TimeoutException]
! Processed a total of 0 messages
~ no OffsetCommit request was hit
$ kafka-console-consumer --bootstrap-server 127.0.0.1:19091 --topic t --partition 0 --from-beginning --max-messages -1 --timeout-ms 1000
~ Consumer(auto_offset_reset='earliest', client_id='console-consumer', isolation_level='read_uncommitted', rack=None, request_timeout_ms=30000, unreachable_timeout_ms=None)
| a
| b
| c
! walrusmq kafka-console-consumer: no record has arrived within --timeout-ms [org.apache.kafka.common.errors.TimeoutException]
! Processed a total of 3 messages
= after 1 s
$ kafka-console-consumer --bootstrap-server 127.0.0.1:19091 --topic t --partition 0 --offset 0 --max-messages -2
! Processed a total of 0 messages

## The consumer waits from its last record, and commits at intervals
>>> send("t", "a"); later(4, lambda: send("t", "b")); later(7, lambda: send("t", "c")); watch("OffsetCommit", lambda asked: [part.committed_offset for part in parts(asked, "committed_offset")])
$ kafka-console-consumer --bootstrap-server 127.0.0.1:19091 --topic t --group g --from-beginning --timeout-ms 4500
| a
| b
~ 5 s: OffsetCommit [2]
| c
~ 10 s: OffsetCommit [3]
! walrusmq kafka-console-consumer: no record has arrived within --timeout-ms [org.apache.kafka.common.errors.TimeoutException]
! Processed a total of 3 messages
= after 11 s
>>> properties(auto_commit_interval_ms=0, max_poll_records=2); watch("OffsetCommit", lambda asked: [part.committed_offset for part in parts(asked, "committed_offset")]); interrupt(1)
$ kafka-console-consumer --bootstrap-server 127.0.0.1:19091 --topic t --command-config p --group h --from-beginning --timeout-ms -1
| a
| b
~ 0 s: OffsetCommit [2]
| c
~ 0 s: OffsetCommit [3]
! Processed a total of 3 messages
= exit 130 after 1 s
>>> reader((1, 2)); watch("OffsetCommit", lambda asked: [part.committed_offset for part in parts(asked, "committed_offset")])
$ kafka-console-consumer --bootstrap-server 127.0.0.1:19091 --topic t --group i --from-beginning
| a
! walrusmq kafka-console-consumer: the pipe closed early, so group i gets records again: use --max-messages
! Processed a total of 3 messages
~ no OffsetCommit request was hit
= exit 1 after 1 s
>>> properties(allow_auto_create_topics="false"); later(2, lambda: topic("late")); later(3, lambda: send("late", "x"))
$ kafka-console-consumer --bootstrap-server 127.0.0.1:19091 --topic late --command-config p --from-beginning --max-messages 1
! walrusmq kafka-console-consumer: topic late: there is no such topic or partition: `walrusmq topics list -b 127.0.0.1:19091 --command-config FOLDER/p` shows them [org.apache.kafka.common.errors.UnknownTopicOrPartitionException]. Trying again.
| x
! Processed a total of 1 messages
= after 3 s
$ kafka-console-consumer --bootstrap-server 127.0.0.1:19091 --topic never --command-config p --timeout-ms 1000
! walrusmq kafka-console-consumer: topic never: there is no such topic or partition: `walrusmq topics list -b 127.0.0.1:19091 --command-config FOLDER/p` shows them [org.apache.kafka.common.errors.UnknownTopicOrPartitionException]. Trying again.
! walrusmq kafka-console-consumer: topic never: there is no such topic or partition: `walrusmq topics list -b 127.0.0.1:19091 --command-config FOLDER/p` shows them [org.apache.kafka.common.errors.UnknownTopicOrPartitionException]
! Processed a total of 0 messages
= exit 1 after 1 s
>>> refuse("Metadata", "TOPIC_AUTHORIZATION_FAILED", {"name": "t"})
$ kafka-console-consumer --bootstrap-server 127.0.0.1:19091 --topic t --command-config p 
! walrusmq kafka-console-consumer: topic t: TOPIC_AUTHORIZATION_FAILED (the broker's ACLs don't allow this) [org.apache.kafka.common.errors.TopicAuthorizationException]
! Processed a total of 0 messages
= exit 1
>>> send("t", [b"\x00\x07", ("\x1b\t", "a\nb\x07")], headers=[("h\x1b", None)])
$ kafka-console-consumer --bootstrap-server 127.0.0.1:19091 --topic t --partition 0 --offset 2 --max-messages 2 --skip-message-on-error --value-deserializer org.apache.kafka.common.serialization.ShortDeserializer
! walrusmq kafka-console-consumer: skipping a record: t-0 at offset 2 doesn't fit the deserializer: unpack requires a buffer of 2 bytes
| 7
! Processed a total of 2 messages
$ kafka-console-consumer --bootstrap-server 127.0.0.1:19091 --topic t --partition 0 --offset 3 --value-deserializer org.apache.kafka.common.serialization.ShortDeserializer
| 7
! Processed a total of 1 messages
! walrusmq kafka-console-consumer: t-0 at offset 4 doesn't fit the deserializer: unpack requires a buffer of 2 bytes
= exit 1
% kafka-console-consumer --bootstrap-server 127.0.0.1:19091 --topic t --partition 0 --offset 4 --max-messages 1 --formatter-property print.key=true --formatter-property 'print.headers= TRUE' --formatter-property print.delivery=true --formatter-property colour=red
! walrusmq kafka-console-consumer: these properties have no effect here: colour
| Delivery:NOT_PRESENT<09>h\x1b:null<09>\x1b<09><09>a
| b\x07
! Processed a total of 1 messages

## The producer's flags and properties become its settings
>>> show_settings(Producer)
% kafka-console-producer --bootstrap-server 127.0.0.1:19091 --topic t
< a
~ Producer(acks='all', batch_bytes=16384, client_id='console-producer', compression_type=None, delivery_timeout_ms=120000, linger_ms=0, max_buffer_bytes=33554432, request_timeout_ms=10000)
| >>(no newline)
>>> properties(acks=1, compression_type="lz4", batch_size=0, linger_ms=7, buffer_memory=900000, request_timeout_ms=800, delivery_timeout_ms=9000, client_id="me", enable_idempotence="false", retries=1)
$ kafka-console-producer --bootstrap-server 127.0.0.1:19091 --topic t --command-config p 
! walrusmq kafka-console-producer: these properties have no effect here: retries
~ Producer(acks=1, batch_bytes=1, client_id='me', compression_type='lz4', delivery_timeout_ms=9000, linger_ms=7, max_buffer_bytes=900000, request_timeout_ms=800)
$ kafka-console-producer --bootstrap-server 127.0.0.1:19091 --topic t --command-config p --request-required-acks ALL --compression-codec --batch-size 99999999999 --timeout 0 --max-memory-bytes 800000 --request-timeout-ms 700 --max-partition-memory-bytes 5
| Warning: --max-partition-memory-bytes is deprecated and will be removed in Apache Kafka 5.0. Use --batch-size instead.
! walrusmq kafka-console-producer: enable.idempotence=false has no effect with acks=all
! walrusmq kafka-console-producer: these properties have no effect here: retries
~ Producer(acks='all', batch_bytes=5, client_id='me', compression_type='gzip', delivery_timeout_ms=9000, linger_ms=0, max_buffer_bytes=800000, request_timeout_ms=700)
! walrusmq kafka-console-producer: these flags had no effect: --batch-size
>>> properties(enable_idempotence="true", acks=-1, max_request_size=93)
$ kafka-console-producer --bootstrap-server 127.0.0.1:19091 --topic t --command-config p --reader-property parse.key=true --reader-property parse.headers=true --batch-size 99999999999
< h:1\tk\tvv
< h:1\tk\tvvv
< h:1,,\tk\tw
< h\tk\tx
~ Producer(acks=-1, batch_bytes=1048576, client_id='console-producer', compression_type=None, delivery_timeout_ms=120000, linger_ms=0, max_buffer_bytes=33554432, request_timeout_ms=10000)
! walrusmq kafka-console-producer: line 2 is larger than max.request.size [org.apache.kafka.common.errors.RecordTooLargeException]
! walrusmq kafka-console-producer: line 4 has no ':' after a header's name. The lines before it were sent.
= exit 1
$ consume t --format '{key} {value} {headers}'
|  a |
| k vv h=1
| k w h=1
>>> lose("ApiVersions", "refused")
$ kafka-console-producer --bootstrap-server 127.0.0.1:19091 --topic t --max-block-ms 2000
~ Producer(acks='all', batch_bytes=16384, client_id='console-producer', compression_type=None, delivery_timeout_ms=120000, linger_ms=0, max_buffer_bytes=33554432, request_timeout_ms=10000)
! walrusmq kafka-console-producer: ApiVersions failed (refused). Trying again.
~ Producer(acks='all', batch_bytes=16384, client_id='console-producer', compression_type=None, delivery_timeout_ms=120000, linger_ms=0, max_buffer_bytes=33554432, request_timeout_ms=10000)
~ Producer(acks='all', batch_bytes=16384, client_id='console-producer', compression_type=None, delivery_timeout_ms=120000, linger_ms=0, max_buffer_bytes=33554432, request_timeout_ms=10000)
~ Producer(acks='all', batch_bytes=16384, client_id='console-producer', compression_type=None, delivery_timeout_ms=120000, linger_ms=0, max_buffer_bytes=33554432, request_timeout_ms=10000)
~ Producer(acks='all', batch_bytes=16384, client_id='console-producer', compression_type=None, delivery_timeout_ms=120000, linger_ms=0, max_buffer_bytes=33554432, request_timeout_ms=10000)
~ Producer(acks='all', batch_bytes=16384, client_id='console-producer', compression_type=None, delivery_timeout_ms=120000, linger_ms=0, max_buffer_bytes=33554432, request_timeout_ms=10000)
~ Producer(acks='all', batch_bytes=16384, client_id='console-producer', compression_type=None, delivery_timeout_ms=120000, linger_ms=0, max_buffer_bytes=33554432, request_timeout_ms=10000)
~ Producer(acks='all', batch_bytes=16384, client_id='console-producer', compression_type=None, delivery_timeout_ms=120000, linger_ms=0, max_buffer_bytes=33554432, request_timeout_ms=10000)
! walrusmq kafka-console-producer: not all records were stored: ApiVersions failed (refused)
= exit 1 after 1 s
>>> refuse("Produce", "TOPIC_AUTHORIZATION_FAILED"); watch("Produce")
$ kafka-console-producer --bootstrap-server 127.0.0.1:19091 --topic t --sync
< a
< b
~ Producer(acks='all', batch_bytes=16384, client_id='console-producer', compression_type=None, delivery_timeout_ms=120000, linger_ms=0, max_buffer_bytes=33554432, request_timeout_ms=10000)
~ 0 s: Produce
! walrusmq kafka-console-producer: 1 record for t-0: TOPIC_AUTHORIZATION_FAILED (the broker's ACLs don't allow this)
= exit 1
$ kafka-console-producer --bootstrap-server 127.0.0.1:19091 --topic t --reader-property parse.headers=true --reader-property null.marker=N --reader-property ignore.error=true --reader-property 'headers.separator=(;)'
< a;b:N\tc
< N:1\td
~ Producer(acks='all', batch_bytes=16384, client_id='console-producer', compression_type=None, delivery_timeout_ms=120000, linger_ms=0, max_buffer_bytes=33554432, request_timeout_ms=10000)
! walrusmq kafka-console-producer: line 2 has the null marker as a header's name. The lines before it were sent.
= exit 1

## Records without a key stay in a partition for a batch's worth
>>> topic("wide", 3); import random; picks = iter(range(100)); patch.setattr(random, "choice", lambda some: some[next(picks) % len(some)]); leaderless("wide", 1)
$ kafka-console-producer --bootstrap-server 127.0.0.1:19091 --topic wide --batch-size 20 --command-property partitioner.ignore.keys=true --reader-property parse.key=true --reader-property ignore.error=true
< k\ta
< bb
< c
< dd
< e
< f
$ consume wide -p 0
| a
| bb
| f
$ consume wide -p 2
| c
| dd
| e
