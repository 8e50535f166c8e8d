# Kafka's tools with a cluster that is unwell, or another kind, and the flags that the recorded session lacks. (medium)
>>> start(group_initial_rebalance_delay_ms=0, authorizer="standard", super_users="User:ANONYMOUS"); topic("a", 2); topic("b", retention_ms=-1)

## A tool waits for a broker, and retries what passes
>>> lose("ApiVersions", "refused", times=5); watch("ApiVersions"); file("p", "client.id=me\nrequest.timeout.ms=500\nacks=1\nssl.keystore.type=PEM")
$ kafka-topics --bootstrap-server 127.0.0.1:19091 --list --command-config p --topic a --topic a
! walrusmq kafka-topics: these properties have no effect here: acks
~ 0 s: ApiVersions
! walrusmq kafka-topics: ApiVersions failed (refused). Trying again.
~ 0 s: ApiVersions
~ 0 s: ApiVersions
~ 0 s: ApiVersions
~ 1 s: ApiVersions
~ 1 s: ApiVersions
! walrusmq kafka-topics: --topic may be given only once (see `walrusmq kafka-topics --help`)
= exit 1 after 1 s
>>> lose("ApiVersions", "refused"); file("p", "default.api.timeout.ms=2000")
$ kafka-topics --bootstrap-server 127.0.0.1:19091 --list --command-config p
! walrusmq kafka-topics: ApiVersions failed (refused). Trying again.
| Error while executing topic command : ApiVersions failed (refused)
! walrusmq kafka-topics: ApiVersions failed (refused)
= exit 1 after 1 s
>>> lose("ApiVersions", "name")
$ kafka-topics --bootstrap-server 127.0.0.1:19091 --list
| Error while executing topic command : ApiVersions failed (name)
! walrusmq kafka-topics: ApiVersions failed (name)
= exit 1
>>> alter("Metadata", brokers=[], when=lambda asked: asked.topics is None, times=2); watch("Metadata", when=lambda asked: asked.topics is None)
$ kafka-topics --bootstrap-server 127.0.0.1:19091 --list
~ 0 s: Metadata
~ 0 s: Metadata
~ 0 s: Metadata
| a
| b
>>> show_settings(Admin); refuse("DescribeTopicPartitions", "TOPIC_AUTHORIZATION_FAILED"); lose("DescribeConfigs", times=1)
$ kafka-topics --bootstrap-server 127.0.0.1:19091 --describe --topic b --command-config p
~ Admin(client_id='adminclient-1', request_timeout_ms=2000)
| Error while executing topic command : Topic authorization failed.
! walrusmq kafka-topics: topic b: TOPIC_AUTHORIZATION_FAILED (the broker's ACLs don't allow this) [org.apache.kafka.common.errors.TopicAuthorizationException]
= exit 1

## Partitions are described with their troubles and moves
>>> from walrusmq.protocol.messages.list_partition_reassignments import *
>>> moves = [OngoingTopicReassignment(name="a", partitions=[OngoingPartitionReassignment(partition_index=index, replicas=[1, 2, 3], adding_replicas=[3], removing_replicas=[2]) for index in (0, 1)])]
>>> def unwell(): alter("ListPartitionReassignments", topics=moves); alter("DescribeTopicPartitions", {"partition_index": 0}, replica_nodes=[0, 1, 3], isr_nodes=[0], leader_id=0, eligible_leader_replicas=[1], last_known_elr=[3]); alter("DescribeTopicPartitions", {"partition_index": 1}, leader_id=-1)
>>> unwell(); limit("kafka_tools.topics.TOPICS_PER_REQUEST", 1); watch("DescribeTopicPartitions", lambda asked: asked.response_partition_limit)
$ kafka-topics --bootstrap-server 127.0.0.1:19091 --describe --partition-size-limit-per-response 5
~ 0 s: DescribeTopicPartitions 5
| Topic: a<09>TopicId: xxxxxxxxxxxxxxxxxxxxxx<09>PartitionCount: 2<09>ReplicationFactor: 2<09>Configs: file.delete.delay.ms=0
| <09>Topic: a<09>Partition: 0<09>Leader: 0<09>Replicas: 0,1,3<09>Isr: 0<09>Adding Replicas: 3<09>Removing Replicas: 2<09>Elr: 1<09>LastKnownElr: 3
| <09>Topic: a<09>Partition: 1<09>Leader: none<09>Replicas: 1<09>Isr: 1<09>Adding Replicas: 3<09>Removing Replicas: 2<09>Elr: <09>LastKnownElr: |
~ 0 s: DescribeTopicPartitions 5
| Topic: b<09>TopicId: xxxxxxxxxxxxxxxxxxxxxx<09>PartitionCount: 1<09>ReplicationFactor: 3<09>Configs: retention.ms=-1,file.delete.delay.ms=0
| <09>Topic: b<09>Partition: 0<09>Leader: 0<09>Replicas: 0,1,3<09>Isr: 0<09>Elr: 1<09>LastKnownElr: 3
>>> unwell()
$ kafka-topics --bootstrap-server 127.0.0.1:19091 --describe --topic a --under-replicated-partitions
| <09>Topic: a<09>Partition: 0<09>Leader: 0<09>Replicas: 0,1,3<09>Isr: 0<09>Adding Replicas: 3<09>Removing Replicas: 2<09>Elr: 1<09>LastKnownElr: 3
>>> unwell()
$ kafka-topics --bootstrap-server 127.0.0.1:19091 --describe --topic a --under-min-isr-partitions
| <09>Topic: a<09>Partition: 1<09>Leader: none<09>Replicas: 1<09>Isr: 1<09>Adding Replicas: 3<09>Removing Replicas: 2<09>Elr: <09>LastKnownElr: |
>>> unwell()
$ kafka-topics --bootstrap-server 127.0.0.1:19091 --describe --topic a --unavailable-partitions
| <09>Topic: a<09>Partition: 1<09>Leader: none<09>Replicas: 1<09>Isr: 1<09>Adding Replicas: 3<09>Removing Replicas: 2<09>Elr: <09>LastKnownElr: |
>>> unwell(); alter("DescribeConfigs", {"name": "min.insync.replicas"}, value="2")
$ kafka-topics --bootstrap-server 127.0.0.1:19091 --describe --topic a --under-min-isr-partitions
| <09>Topic: a<09>Partition: 0<09>Leader: 0<09>Replicas: 0,1,3<09>Isr: 0<09>Adding Replicas: 3<09>Removing Replicas: 2<09>Elr: 1<09>LastKnownElr: 3
| <09>Topic: a<09>Partition: 1<09>Leader: none<09>Replicas: 1<09>Isr: 1<09>Adding Replicas: 3<09>Removing Replicas: 2<09>Elr: <09>LastKnownElr: |
>>> refuse("DescribeConfigs", "TOPIC_AUTHORIZATION_FAILED", configs=[]); refuse("ListPartitionReassignments", "NOT_CONTROLLER")
$ kafka-topics --bootstrap-server 127.0.0.1:19091 --describe --topic b --topic-id AAAAAAAAAAAAAAAAAAAAAA
! walrusmq kafka-topics: the settings of b are left out: that needs the right DescribeConfigs
| Topic: b<09>TopicId: xxxxxxxxxxxxxxxxxxxxxx<09>PartitionCount: 1<09>ReplicationFactor: 1<09>Configs: |
| <09>Topic: b<09>Partition: 0<09>Leader: 1<09>Replicas: 1<09>Isr: 1<09>Elr: <09>LastKnownElr: |
>>> refuse("DescribeConfigs", "TOPIC_AUTHORIZATION_FAILED")
$ kafka-topics --bootstrap-server 127.0.0.1:19091 --describe --topics-with-overrides
| Error while executing topic command : Topic authorization failed.
! walrusmq kafka-topics: describing settings: TOPIC_AUTHORIZATION_FAILED (the broker's ACLs don't allow this) [org.apache.kafka.common.errors.TopicAuthorizationException]
= exit 1
>>> lose("DescribeTopicPartitions", "version"); lose("ListPartitionReassignments", "version"); alter("Metadata", topic_id=bytes(16)); alter("DescribeConfigs", {"name": "retention.ms"}, value=None)
$ kafka-topics --bootstrap-server 127.0.0.1:19091 --describe --topic b
| Topic: b<09>PartitionCount: 1<09>ReplicationFactor: 1<09>Configs: retention.ms=null,file.delete.delay.ms=0
| <09>Topic: b<09>Partition: 0<09>Leader: 1<09>Replicas: 1<09>Isr: 1<09>Elr: N/A<09>LastKnownElr: N/A
>>> alter("Metadata", {"name": "b"}, topic_id=b"1" * 16)
$ kafka-topics --bootstrap-server 127.0.0.1:19091 --describe --topic-id MTExMTExMTExMTExMTExMQ
| Topic: b<09>TopicId: xxxxxxxxxxxxxxxxxxxxxx<09>PartitionCount: 1<09>ReplicationFactor: 1<09>Configs: retention.ms=-1,file.delete.delay.ms=0
| <09>Topic: b<09>Partition: 0<09>Leader: 1<09>Replicas: 1<09>Isr: 1<09>Elr: <09>LastKnownElr: |
$ kafka-topics --bootstrap-server 127.0.0.1:19091 --describe --topic-id MTExMTExMTExMTExMTExMQ --if-exists
>>> alter("DescribeTopicPartitions", partitions=[])
$ kafka-topics --bootstrap-server 127.0.0.1:19091 --describe --topic b
| Error while executing topic command : This server does not host this topic-partition.
! walrusmq kafka-topics: topic b: there is no such topic or partition: `walrusmq topics list -b 127.0.0.1:19091` shows them [org.apache.kafka.common.errors.UnknownTopicOrPartitionException]
= exit 1
>>> refuse("ListPartitionReassignments", "INVALID_REQUEST")
$ kafka-topics --bootstrap-server 127.0.0.1:19091 --describe
| Error while executing topic command : listing reassignments: INVALID_REQUEST
! walrusmq kafka-topics: listing reassignments: INVALID_REQUEST
= exit 1
>>> lose("ListPartitionReassignments")
$ kafka-topics --bootstrap-server 127.0.0.1:19091 --describe
| Error while executing topic command : ListPartitionReassignments failed (lost)
! walrusmq kafka-topics: ListPartitionReassignments failed (lost)
= exit 1

## Each topic is tried, and the first refusal is reported
>>> watch("CreateTopics", lambda asked: [(each.num_partitions, each.replication_factor, [(config.name, config.value) for config in each.configs]) for each in asked.topics])
$ kafka-topics --bootstrap-server 127.0.0.1:19091 --create --topic c.d -cretention.ms=1h --replica-assignment 1
| WARNING: Due to limitations in metric names, topics with a period ('.') or underscore ('_') could collide. To avoid issues it is best to use either, but not both.
~ 0 s: CreateTopics [(-1, -1, [('retention.ms', '3600000')])]
| Created topic c.d.
$ kafka-topics --bootstrap-server 127.0.0.1:19091 --create --topic e_f --partitions 1 --replication-factor 32768
| WARNING: Due to limitations in metric names, topics with a period ('.') or underscore ('_') could collide. To avoid issues it is best to use either, but not both.
| Error while executing topic command : The replication factor must be between 1 and 32767 inclusive
! walrusmq kafka-topics: The replication factor must be between 1 and 32767 inclusive
= exit 1
$ kafka-topics --bootstrap-server 127.0.0.1:19091 --create --topic e --replication-factor 32767 --if-not-exists
| Error while executing topic command : Unable to replicate the partition 32767 time(s): The target replication factor of 32767 cannot be reached because only 1 broker(s) are registered. With allow.fewer.replicas=true, the other copies are made as brokers join.
! walrusmq kafka-topics: creating topic e: Unable to replicate the partition 32767 time(s): The target replication factor of 32767 cannot be reached because only 1 broker(s) are registered. With allow.fewer.replicas=true, the other copies are made as brokers join.
= exit 1
$ kafka-topics --bootstrap-server 127.0.0.1:19091 --create --topic e --replica-assignment 1,1:2
| Error while executing topic command : Partition 1 has different replication factor: [1, 2]
! walrusmq kafka-topics: Partition 1 has different replication factor: [1, 2]
= exit 1
$ kafka-topics --bootstrap-server 127.0.0.1:19091 --create --topic e --config retention.ms=soon
| Error while executing topic command : Invalid value soon for configuration retention.ms: Value must be a whole number of at least -1
! walrusmq kafka-topics: creating topic e: Invalid value soon for configuration retention.ms: Value must be a whole number of at least -1
= exit 1
$ kafka-topics --bootstrap-server 127.0.0.1:19091 --alter --topic a,b --partitions 2
| Error while executing topic command : Topic already has 2 partition(s).
! walrusmq kafka-topics: adding partitions to a: Topic already has 2 partition(s).
= exit 1
>>> admin.alter_configs("a", {"walrus.deletion.protection": "true"})
$ topics list
| TOPIC  PARTITIONS
| a      2
| b      2
| c.d    1
$ kafka-topics --bootstrap-server 127.0.0.1:19091 --delete --topic '.*'
| Error while executing topic command : a is protected: set its walrus.deletion.protection to false first
! walrusmq kafka-topics: deleting topic a: TOPIC_DELETION_DISABLED (a is protected: set its walrus.deletion.protection to false first)
= exit 1
$ kafka-topics --bootstrap-server 127.0.0.1:19091 --list
| a

## Offsets are asked for again if a leader moves
>>> send("a", "xy"); leaderless("a", 1); commit("g", a=[0])
$ kafka-get-offsets --bootstrap-server 127.0.0.1:19091 --topic-partitions a,:0-1 --exclude-internal-topics --offsets 1
! walrusmq kafka-get-offsets: skipping a-1: it has no leader
| a:0:2
| b:0:0
= exit 1
>>> refuse("ListOffsets", "NOT_LEADER_OR_FOLLOWER", {"partition_index": 0}, offset=-1, times=1)
$ kafka-get-offsets --bootstrap-server 127.0.0.1:19091 --topic a --partitions 0 --time 0
| a:0:0
>>> refuse("ListOffsets", "TOPIC_AUTHORIZATION_FAILED", {"partition_index": 0})
$ kafka-get-offsets --bootstrap-server 127.0.0.1:19091 --topic a
! walrusmq kafka-get-offsets: skipping a-0: finding an offset of a-0: TOPIC_AUTHORIZATION_FAILED (the broker's ACLs don't allow this) [org.apache.kafka.common.errors.TopicAuthorizationException]
| a:1:0
= exit 1
>>> refuse("ListOffsets", "INVALID_REQUEST", when=lambda asked: asked.topics[0].partitions[0].timestamp == -3)
$ kafka-get-offsets --bootstrap-server 127.0.0.1:19091 --topic b --time -3
! walrusmq kafka-get-offsets: skipping b-0: finding its offset: INVALID_REQUEST
= exit 1
$ kafka-get-offsets --bootstrap-server 127.0.0.1:19091 --topic-partitions __.*:0,
| __consumer_offsets:0:0

## Offsets are reset to times and files
>>> send("a", "x", ago_s=3601); send("a", "y", ago_s=3600); send("a", "z", timestamp_ms=1769860800005); send("a", "w", timestamp_ms=1769860800006); commit("g", a=[1], b=[0])
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --reset-offsets --group g --topic a:0 --by-duration PT1H --export
! walrusmq kafka-consumer-groups: nothing is changed without --execute
| a,0,1
|
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --reset-offsets --group g --topic a:0 --by-duration P99999D --export --dry-run
| a,0,0
|
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --reset-offsets --group g --topic a:0 --by-duration 1h
! walrusmq kafka-consumer-groups: nothing is changed without --execute
|
| Error: Executing consumer group command failed due to Text cannot be parsed to a Duration
! walrusmq kafka-consumer-groups: Text cannot be parsed to a Duration
= exit 1
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --reset-offsets --group g --topic a:0 --to-datetime 2026-01-31T12:00:00.6 --export --execute
| a,0,3
|
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --reset-offsets --group g --topic a:0 --to-datetime 2026-01-31T13:00:00.5+01 --export --dry-run
| a,0,2
|
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --reset-offsets --group g --topic a:0 --to-datetime 2026-02-31T12:00:00
! walrusmq kafka-consumer-groups: nothing is changed without --execute
|
| Error: Executing consumer group command failed due to --to-datetime takes a time such as 2025-01-31T08:00:00.000, not '2026-02-31T12:00:00'
! walrusmq kafka-consumer-groups: --to-datetime takes a time such as 2025-01-31T08:00:00.000, not '2026-02-31T12:00:00'
= exit 1
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --reset-offsets --group g --topic a:0 --to-datetime yesterday
! walrusmq kafka-consumer-groups: nothing is changed without --execute
|
| Error: Executing consumer group command failed due to --to-datetime takes a time such as 2025-01-31T08:00:00.000, not 'yesterday'
! walrusmq kafka-consumer-groups: --to-datetime takes a time such as 2025-01-31T08:00:00.000, not 'yesterday'
= exit 1
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --reset-offsets --group g --topic a:0 --to-offset 0 --export --dry-run
| a,0,0
|
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --reset-offsets --group g --topic a:0 --shift-by 0 --export --dry-run
| a,0,3
|
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --reset-offsets --group g --topic a:0 --shift-by -9 --dry-run
! walrusmq kafka-consumer-groups: a-0 has no offset -6, so it gets 0
|
| GROUP           TOPIC           PARTITION  NEW-OFFSET
| g               a               0          0
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --reset-offsets --group g --topic a:0 --topic a:2,1 --to-current
! walrusmq kafka-consumer-groups: nothing is changed without --execute
|
| Error: Executing consumer group command failed due to The partitions "a-2" do not exist
! walrusmq kafka-consumer-groups: The partitions "a-2" do not exist
= exit 1
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --reset-offsets --group g --topic a:0 --all-topics --to-current
! walrusmq kafka-consumer-groups: give exactly one of --topic, --all-topics (see `walrusmq kafka-consumer-groups --help`)
= exit 1
>>> file("plan", "g, a, 0, 1\n\nh,a,1,0\n"); file("short", "a,0,2"); file("wrong", "g,a,0,1\ng,a,x,1")
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --reset-offsets --group g --group h --group i --from-file plan --execute
|
| Error: No reset plan for group i found.
|
| GROUP           TOPIC           PARTITION  NEW-OFFSET
| g               a               0          1
| h               a               1          0
= exit 1
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --reset-offsets --group g --group h --from-file short
! walrusmq kafka-consumer-groups: nothing is changed without --execute
|
| Error: Executing consumer group command failed due to line 1 of short isn't group,topic,partition,offset
! walrusmq kafka-consumer-groups: line 1 of short isn't group,topic,partition,offset
= exit 1
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --reset-offsets --group g --from-file wrong
! walrusmq kafka-consumer-groups: nothing is changed without --execute
|
| Error: Executing consumer group command failed due to line 2 of wrong isn't group,topic,partition,offset
! walrusmq kafka-consumer-groups: line 2 of wrong isn't group,topic,partition,offset
= exit 1
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --reset-offsets --group g --from-file missing
! walrusmq kafka-consumer-groups: nothing is changed without --execute
|
| Error: Executing consumer group command failed due to can't read missing: No such file or directory
! walrusmq kafka-consumer-groups: can't read missing: No such file or directory
= exit 1
>>> offsets("g"); admin.reset_share_group("workers", {("a", 0): 0})
| a-0@1 b-0@0
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --reset-offsets --all-groups --all-topics --to-earliest --export --dry-run
| g,a,0,0
| g,b,0,0
| h,a,1,0
|
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --reset-offsets --group workers --all-topics --to-earliest --dry-run
|
| Error: Executing consumer group command failed due to Group workers is not a consumer group.
! walrusmq kafka-consumer-groups: Group workers is not a consumer group.
= exit 1
>>> refuse("DescribeGroups", "GROUP_AUTHORIZATION_FAILED")
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --reset-offsets --group g --topic a:0 --to-earliest --dry-run
|
| Error: Executing consumer group command failed due to java.util.concurrent.ExecutionException: org.apache.kafka.common.errors.GroupAuthorizationException: Group authorization failed.
! walrusmq kafka-consumer-groups: java.util.concurrent.ExecutionException: org.apache.kafka.common.errors.GroupAuthorizationException: Group authorization failed.
= exit 1
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --delete --all-groups
| Deletion of requested consumer groups ('g', 'h') was successful.
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --reset-offsets --all-groups --all-topics --to-earliest --dry-run
|

## Members are described, even while they change
>>> one = await member("g", "a", client_id="one", group_instance_id="first", group_protocol="consumer"); one.commit({TopicPartition("a", 0): 0}); show_settings(Admin)
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --describe --group g --members --timeout 700
~ Admin(client_id='adminclient-1', request_timeout_ms=700)
|
| GROUP           CONSUMER-ID                          GROUP-INSTANCE-ID HOST            CLIENT-ID       #PARTITIONS     |
| g               xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx first             /127.0.0.1      one             2               |
>>> leaderless("a", 1); alter("OffsetFetch", committed_leader_epoch=0); alter("ConsumerGroupDescribe", group_state="Reconciling"); refuse("OffsetFetch", "NOT_COORDINATOR", {"group_id": "g"}, after=1, times=1); watch("FindCoordinator")
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --describe --all-groups --verbose
~ Admin(client_id='adminclient-1', request_timeout_ms=30000)
~ 0 s: FindCoordinator
!
! Warning: Consumer group 'g' is rebalancing.
~ 0 s: FindCoordinator
|
| GROUP           TOPIC           PARTITION  LEADER-EPOCH    CURRENT-OFFSET  LOG-END-OFFSET  LAG             CONSUMER-ID                          HOST            CLIENT-ID
| g               a               0          0               0               0               0               xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx /127.0.0.1      one
| g               a               1          -               -               -               -               xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx /127.0.0.1      one
>>> import copy; edit("ConsumerGroupDescribe", lambda response: (members := response.groups[0].members).insert(0, put(copy.deepcopy(members[0]), member_id="old", member_type=0, instance_id=None)) or put(members[0].assignment.topic_partitions[0], partitions=[]))
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --describe --group g --members --verbose
~ Admin(client_id='adminclient-1', request_timeout_ms=30000)
|
| GROUP           CONSUMER-ID                          GROUP-INSTANCE-ID HOST            CLIENT-ID       #PARTITIONS     CURRENT-EPOCH   CURRENT-ASSIGNMENT   TARGET-EPOCH    TARGET-ASSIGNMENT    UPGRADED
| g               old                                                    /127.0.0.1      one             0               2               -                    2               a:0,1                false
| g               xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx first             /127.0.0.1      one             2               2               a:0,1                2               a:0,1                true
>>> alter("ListGroups", group_type="", group_state="")
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --list --type --state
~ Admin(client_id='adminclient-1', request_timeout_ms=30000)
| GROUP                     TYPE                 STATE               |
| g                         Unknown              Unknown             |
>>> alter("ListGroups", protocol_type="connect")
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --list
~ Admin(client_id='adminclient-1', request_timeout_ms=30000)
>>> alter("ListGroups", group_type="streams")
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --list
~ Admin(client_id='adminclient-1', request_timeout_ms=30000)
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --list --type classic
~ Admin(client_id='adminclient-1', request_timeout_ms=30000)
| GROUP                     TYPE                |
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --list --state 'empty, Stable'
~ Admin(client_id='adminclient-1', request_timeout_ms=30000)
| GROUP                     STATE               |
| g                         Stable              |
>>> lose("ListGroups", "version")
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --list --state
~ Admin(client_id='adminclient-1', request_timeout_ms=30000)
|
| Error: Executing consumer group command failed due to ListGroups failed (version)
! walrusmq kafka-consumer-groups: ListGroups failed (version)
= exit 1

## Settings, quotas and users of all kinds are changed
>>> file("quotas", "producer_byte_rate=5\nconsumer_byte_rate=7"); commit("g", a=[0]); admin.alter_group_configs("h", {"share.auto.offset.reset": "earliest"})
$ kafka-configs --bootstrap-server 127.0.0.1:19091 --alter --user ada --client-defaults --add-config-file quotas
| Completed updating config for user ada.
$ kafka-configs --bootstrap-server 127.0.0.1:19091 --describe --user ada --entity-default
! walrusmq kafka-configs: --entity-default can't be used with --user (see `walrusmq kafka-configs --help`)
= exit 1
$ kafka-configs --bootstrap-server 127.0.0.1:19091 --describe --user ada --client-defaults
| Quota configs for user-principal 'ada', the default client-id are consumer_byte_rate=7.0, producer_byte_rate=5.0
$ kafka-configs --bootstrap-server 127.0.0.1:19091 --alter --user ada --client-defaults --delete-config producer_byte_rate
| Completed updating config for user ada.
$ kafka-configs --bootstrap-server 127.0.0.1:19091 --describe --entity-type clients --entity-type users
| Quota configs for user-principal 'ada', the default client-id are consumer_byte_rate=7.0
$ kafka-configs --bootstrap-server 127.0.0.1:19091 --alter --ip 10.0.0.1 --add-config producer_byte_rate=1
! walrusmq kafka-configs: producer_byte_rate can't be set here: the quotas are connection_creation_rate (see `walrusmq kafka-configs --help`)
= exit 1
$ kafka-configs --bootstrap-server 127.0.0.1:19091 --alter --user-defaults --add-config 'SCRAM-SHA-256=[password=a]'
! walrusmq kafka-configs: SCRAM-SHA-256 can't be set here: the quotas are producer_byte_rate, consumer_byte_rate, request_percentage, controller_mutation_rate. Change the SCRAM credentials of one user in a separate call (see `walrusmq kafka-configs --help`)
= exit 1
$ kafka-configs --bootstrap-server 127.0.0.1:19091 --alter --client c --add-config producer_byte_rate=x
! walrusmq kafka-configs: producer_byte_rate takes a number, not 'x' (see `walrusmq kafka-configs --help`)
= exit 1
$ kafka-configs --bootstrap-server 127.0.0.1:19091 --alter --user bob --add-config 'SCRAM-SHA-256=[iterations=-1,password=a]'
| Completed updating config for user bob.
$ kafka-configs --bootstrap-server 127.0.0.1:19091 --alter --user bob --add-config 'SCRAM-SHA-256=[iterations=1,password=a]'
! walrusmq kafka-configs: iterations takes a whole number from 4096 to 16384, not '1' (see `walrusmq kafka-configs --help`)
= exit 1
$ kafka-configs --bootstrap-server 127.0.0.1:19091 --alter --user bob --add-config SCRAM-SHA-256=a
! walrusmq kafka-configs: write SCRAM-SHA-256=[password=SECRET], or SCRAM-SHA-256=[iterations=8192,password=SECRET] (see `walrusmq kafka-configs --help`)
= exit 1
$ kafka-configs --bootstrap-server 127.0.0.1:19091 --describe --user-defaults
$ kafka-configs --bootstrap-server 127.0.0.1:19091 --describe --user bob --client c
$ kafka-configs --bootstrap-server 127.0.0.1:19091 --describe --user bob
| SCRAM credential configs for user-principal 'bob' are SCRAM-SHA-256=iterations=4096
>>> refuse("DescribeUserScramCredentials", "DUPLICATE_RESOURCE", {"user": "bob"})
$ kafka-configs --bootstrap-server 127.0.0.1:19091 --describe --user bob
! walrusmq kafka-configs: describing user bob: DUPLICATE_RESOURCE
= exit 1
>>> edit("DescribeConfigs", lambda response: put(response.results[0], configs=[put(config, value=None) for config in response.results[0].configs if config.name.startswith("retention")][::-1]))
$ kafka-configs --bootstrap-server 127.0.0.1:19091 --describe --topic b --all
| All configs for topic b are:
|   retention.bytes=null sensitive=false synonyms={DEFAULT_CONFIG:log.retention.bytes=-1}
|   retention.ms=null sensitive=false synonyms={DYNAMIC_TOPIC_CONFIG:retention.ms=-1}
$ kafka-configs --bootstrap-server 127.0.0.1:19091 --describe --topic missing --all
| All configs for topic missing are:
! walrusmq kafka-configs: describing topic missing: The topic 'missing' does not exist.
= exit 1
$ kafka-configs --bootstrap-server 127.0.0.1:19091 --describe --entity-type groups
| Dynamic configs for group g are:
| Dynamic configs for group h are:
|   share.auto.offset.reset=earliest sensitive=false synonyms={DYNAMIC_GROUP_CONFIG:share.auto.offset.reset=earliest, DEFAULT_CONFIG:share.auto.offset.reset=earliest}
>>> refuse("ListConfigResources", "CLUSTER_AUTHORIZATION_FAILED")
$ kafka-configs --bootstrap-server 127.0.0.1:19091 --describe --entity-type groups
| Dynamic configs for group g are:
>>> lose("ListConfigResources", "version")
$ kafka-configs --bootstrap-server 127.0.0.1:19091 --describe --entity-type groups
| Dynamic configs for group g are:
>>> lose("ListConfigResources", "version")
$ kafka-configs --bootstrap-server 127.0.0.1:19091 --describe --entity-type client-metrics
! walrusmq kafka-configs: ListConfigResources failed (version)
= exit 1
>>> refuse("ListConfigResources", "INVALID_REQUEST")
$ kafka-configs --bootstrap-server 127.0.0.1:19091 --describe --entity-type groups
! walrusmq kafka-configs: listing groups: INVALID_REQUEST
= exit 1

## Rules are removed after a question
$ kafka-acls --bootstrap-server 127.0.0.1:19091 --add --allow-principal User:a --allow-principal ' User:a' --producer --consumer --topic t --group g --cluster
| Adding ACLs for resource `ResourcePattern(resourceType=TOPIC, name=t, patternType=LITERAL)`: |
|  <09>(principal=User:a, host=*, operation=READ, permissionType=ALLOW)
| <09>(principal=User:a, host=*, operation=WRITE, permissionType=ALLOW)
| <09>(principal=User:a, host=*, operation=CREATE, permissionType=ALLOW)
| <09>(principal=User:a, host=*, operation=DESCRIBE, permissionType=ALLOW)
|
| Adding ACLs for resource `ResourcePattern(resourceType=GROUP, name=g, patternType=LITERAL)`: |
|  <09>(principal=User:a, host=*, operation=READ, permissionType=ALLOW)
|
! walrusmq kafka-acls: these flags had no effect: --cluster
$ kafka-acls --bootstrap-server 127.0.0.1:19091 --add --allow-principal User:a --topic t --resource-pattern-type any
! walrusmq kafka-acls: with --add, --resource-pattern-type must be literal or prefixed (see `walrusmq kafka-acls --help`)
= exit 1
$ kafka-acls --bootstrap-server 127.0.0.1:19091 --add --allow-principal User:a --operation Describe_Configs --topic t --cluster --resource-pattern-type prefixed
| Adding ACLs for resource `ResourcePattern(resourceType=TOPIC, name=t, patternType=PREFIXED)`: |
|  <09>(principal=User:a, host=*, operation=DESCRIBE_CONFIGS, permissionType=ALLOW)
|
! walrusmq kafka-acls: these flags had no effect: --cluster
$ kafka-acls --bootstrap-server 127.0.0.1:19091 --add --allow-principal User:a
! walrusmq kafka-acls: name a resource, such as --topic NAME, --group NAME or --cluster (see `walrusmq kafka-acls --help`)
= exit 1
$ kafka-acls --bootstrap-server 127.0.0.1:19091 --list --resource-pattern-type some
! walrusmq kafka-acls: --resource-pattern-type must be literal, prefixed, any or match, not 'some' (see `walrusmq kafka-acls --help`)
= exit 1
$ kafka-acls --bootstrap-server 127.0.0.1:19091 --remove --group g
| Are you sure you want to delete all ACLs for resource filter `ResourcePattern(resourceType=GROUP, name=g, patternType=LITERAL)`? (y/n)
| Error while executing ACL command: can't ask you to confirm, since the input isn't a terminal: add --force
! walrusmq kafka-acls: can't ask you to confirm, since the input isn't a terminal: add --force
= exit 1
% kafka-acls --bootstrap-server 127.0.0.1:19091 --remove --group g
< n
| Are you sure you want to delete all ACLs for resource filter `ResourcePattern(resourceType=GROUP, name=g, patternType=LITERAL)`? (y/n)
= exit 1
$ kafka-acls --bootstrap-server 127.0.0.1:19091 --list --principal --operation Read --group g
| Current ACLs for resource `ResourcePattern(resourceType=GROUP, name=g, patternType=LITERAL)`:
| <09>(principal=User:a, host=*, operation=READ, permissionType=ALLOW)
|
! walrusmq kafka-acls: these flags had no effect: --operation
% kafka-acls --bootstrap-server 127.0.0.1:19091 --remove --topic t --allow-principal User:a --operation Read
< Y
| Are you sure you want to remove ACLs: |
|  <09>(principal=User:a, host=*, operation=READ, permissionType=ALLOW)
|  from resource filter `ResourcePattern(resourceType=TOPIC, name=t, patternType=LITERAL)`? (y/n)
$ kafka-acls --bootstrap-server 127.0.0.1:19091 --list --principal User:a --principal User:b
| ACLs for principal `User:a`
| Current ACLs for resource `ResourcePattern(resourceType=TOPIC, name=t, patternType=LITERAL)`:
| <09>(principal=User:a, host=*, operation=WRITE, permissionType=ALLOW)
| <09>(principal=User:a, host=*, operation=CREATE, permissionType=ALLOW)
| <09>(principal=User:a, host=*, operation=DESCRIBE, permissionType=ALLOW)
|
| Current ACLs for resource `ResourcePattern(resourceType=TOPIC, name=t, patternType=PREFIXED)`:
| <09>(principal=User:a, host=*, operation=DESCRIBE_CONFIGS, permissionType=ALLOW)
|
| Current ACLs for resource `ResourcePattern(resourceType=GROUP, name=g, patternType=LITERAL)`:
| <09>(principal=User:a, host=*, operation=READ, permissionType=ALLOW)
|
| ACLs for principal `User:b`

## A slip that Kafka's tool would carry out is refused
>>> topic("q"); send("q", "abc"); commit("g", q=[1]); file("plan", "q,0,30")
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --reset-offsets --group g --topic q --to-offset 30 --execute
! walrusmq kafka-consumer-groups: q-0 has no offset 30, so it gets 3
! Warning: the place is beyond the end of q-0, so group g skips all unread records there: use --to-latest for that.
! walrusmq kafka-consumer-groups: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --reset-offsets --group g --topic q --to-datetime 2026-01-31T13:00:00 --execute
|
| Warn: Partition 0 from topic q is empty. Falling back to latest known offset.
! Warning: the place is beyond the end of q-0, so group g skips all unread records there: use --to-latest for that.
! walrusmq kafka-consumer-groups: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --reset-offsets --group g --from-file plan --execute
! walrusmq kafka-consumer-groups: q-0 has no offset 30, so it gets 3
! Warning: the place is beyond the end of q-0, so group g skips all unread records there: use --to-latest for that.
! walrusmq kafka-consumer-groups: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
>>> offsets("g")
| q-0@1
$ kafka-consumer-groups --bootstrap-server 127.0.0.1:19091 --reset-offsets --group g --topic q --to-offset 30 --execute --yes
! walrusmq kafka-consumer-groups: q-0 has no offset 30, so it gets 3
! Warning: the place is beyond the end of q-0, so group g skips all unread records there: use --to-latest for that.
|
| GROUP           TOPIC           PARTITION  NEW-OFFSET
| g               q               0          3
$ kafka-topics --bootstrap-server 127.0.0.1:19091 --delete --topic q other
! walrusmq kafka-topics: 'other' belongs to no flag: put its flag before it, or leave it out (see `walrusmq kafka-topics --help`)
= exit 1
$ kafka-topics --bootstrap-server 127.0.0.1:19091 --create --topic r --config retention.ms=1 --config retention.ms=2
! walrusmq kafka-topics: --config gives retention.ms two values (see `walrusmq kafka-topics --help`)
= exit 1
$ kafka-topics --bootstrap-server 127.0.0.1:19091 --create --topic q --if-not-exists true
! walrusmq kafka-topics: 'true' belongs to no flag, and has no effect
$ kafka-console-producer --bootstrap-server 127.0.0.1:19091 --topic q --reader-property parse.keys=true
! walrusmq kafka-console-producer: there is no property parse.keys: did you mean parse.key?
= exit 1
