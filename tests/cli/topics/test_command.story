# `walrusmq topics`: create, list, describe, alter and delete.

## Topics are created and listed
>>> start()
$ topics list
! There are no topics. Create one: `walrusmq topics create NAME -b 127.0.0.1:19091`
% topics list
! There are no topics. Create one: `walrusmq topics create NAME -b 127.0.0.1:19091`
$ topics list --json
| []
$ topics create orders -p 2 -c retention.ms=7d -c retention.ms=2d
! walrusmq topics create: --config gives retention.ms two values (see `walrusmq topics create --help`)
= exit 2
$ topics create orders -p 2 -c retention.ms=48h -c ' segment.ms=1h' -c retention.ms=2d
| created orders with 2 partitions
$ topics create orders
! walrusmq topics create: creating topic orders: Topic 'orders' already exists.
= exit 1
$ topics create orders --if-missing
! orders already exists
$ topics create orders --if-missing -p 3 --json
! orders keeps its 2 partitions, although you asked for 3.
| {"topic": "orders", "partitions": 2, "created": false}
$ topics create orders --if-missing -p 2 -r auto
! orders already exists
$ topics create 'bad name' --if-missing
! walrusmq topics create: creating topic bad name: Topic name is invalid: 'bad name' contains one or more characters other than ASCII alphanumerics, '.', '_' and '-'
= exit 1
$ topics create audit --json -r 1
| {"topic": "audit", "partitions": 1, "created": true}
$ topics create x -c retention.ms
! walrusmq topics create: invalid value for '-c' / '--config': 'retention.ms' should look like retention.ms=7d (see `walrusmq topics create --help`)
= exit 2
$ topics create x -c =1
! walrusmq topics create: invalid value for '-c' / '--config': '=1' should look like retention.ms=7d (see `walrusmq topics create --help`)
= exit 2
$ topics create x -c retention.ms=soon
! walrusmq topics create: retention.ms can't be 'soon': a duration looks like 500ms, 10s, 1h30m or 7d (see `walrusmq topics create --help`)
= exit 2
$ topics create x -r 0
! walrusmq topics create: invalid value for '-r' / '--replicas' / '--replication-factor': '0' is neither auto nor a number from 1 to 32767 (see `walrusmq topics create --help`)
= exit 2
$ topics create x -r many
! walrusmq topics create: invalid value for '-r' / '--replicas' / '--replication-factor': 'many' is neither auto nor a number from 1 to 32767 (see `walrusmq topics create --help`)
= exit 2
$ topics create x -r 32768
! walrusmq topics create: invalid value for '-r' / '--replicas' / '--replication-factor': '32768' is neither auto nor a number from 1 to 32767 (see `walrusmq topics create --help`)
= exit 2
$ topics create x -r 32767
! walrusmq topics create: creating topic x: Unable to replicate the partition 32767 time(s): The target replication factor of 32767 cannot be reached because only 1 broker(s) are registered. With allow.fewer.replicas=true, the other copies are made as brokers join.
= exit 1
>>> send("orders", "abc"); send("orders", "de", 1); admin.alter_configs("audit", {"retention.ms": "-1"})
$ topics list
| TOPIC   PARTITIONS
| audit   1
| orders  2
$ topics list -q
| audit
| orders
% topics list -q
| audit
| orders
% topics list --json
| (indented) [{"topic": "audit", "partitions": 1, "replicas": 1}, {"topic": "orders", "partitions": 2, "replicas": 1}]
% topics list
| TOPIC   PARTITIONS  OFFSETS  SIZE   REPLICAS
| audit   1           0        0 B    1       |
| orders  2           5        162 B  1       |
# A figure that a node can't give is left out.
>>> leaderless("orders", 1); refuse("DescribeLogDirs", "CLUSTER_AUTHORIZATION_FAILED", {"log_dir": None})
% topics list
| TOPIC   PARTITIONS  OFFSETS  SIZE  REPLICAS
| audit   1           0        -     1       |
| orders  2           -        -     1       |
>>> edit("DescribeLogDirs", lambda response: put(response.results[0], error_code=56)); lose("ListOffsets", "version")
% topics list
| TOPIC   PARTITIONS  OFFSETS  SIZE  REPLICAS
| audit   1           -        -     1       |
| orders  2           -        -     1       |
>>> alter("DescribeLogDirs", results=[]); before("ListOffsets", lambda: sleep(60))
% topics list
| TOPIC   PARTITIONS  OFFSETS  SIZE  REPLICAS
| audit   1           -        -     1       |
| orders  2           -        -     1       |
= after 5 s
# The sizes of all replicas add up, and the gap of a restore doesn't count.
>>> edit("DescribeLogDirs", lambda response: put(response, results=response.results * 2))
>>> alter("DescribeTopicPartitions", {"partition_index": 0}, gap_firsts=[1], gap_ends=[3])
% topics list
| TOPIC   PARTITIONS  OFFSETS  SIZE   REPLICAS
| audit   1           0        0 B    1       |
| orders  2           3        324 B  1       |

## A broker's own default of replicas gives way to auto
>>> start(default_replication_factor=1)
$ topics create fixed
| created fixed with 1 partition
$ topics create following -r auto
| created following with 1 partition
$ topics create fixed -r auto --if-missing
! fixed already exists
>>> alter("DescribeTopicPartitions", segments_lacking_copies=1)
$ topics describe fixed following
| fixed: 1 partition, 0 records
| PARTITION  LEADER  REPLICAS  IN SYNC  FIRST  END
| 0          node 1  1         1        0      0
| copies: 1, too few for 1 segment
! cleanup policy: delete (default)
! retention: 7d (default)
|
| following: 1 partition, 0 records
| PARTITION  LEADER  REPLICAS  IN SYNC  FIRST  END
| 0          node 1  1         1        0      0
| copies: 1 (auto), too few for 1 segment
! cleanup policy: delete (default)
! retention: 7d (default)

## A description has offsets, replicas and settings
>>> start(); topic("orders", 3, retention_bytes=0, retention_ms=999); topic("prices", cleanup_policy="compact")
>>> send("orders", "abc"); send("orders", "d", 2); producer = await transaction("till", ("orders", 1), end="commit")
$ topics describe orders prices
| orders: 3 partitions, 5 records
| PARTITION  LEADER  REPLICAS  IN SYNC  FIRST  END
| 0          node 1  1         1        0      3
| 1          node 1  1         1        0      2
| 2          node 1  1         1        0      1
! cleanup policy: delete (default)
! retention: 999ms (set for this topic), up to 0 bytes in each partition (set for this topic)
| retention.bytes=0
| retention.ms=999
|
| prices: 1 partition, 0 records
| PARTITION  LEADER  REPLICAS  IN SYNC  FIRST  END
| 0          node 1  1         1        0      0
! cleanup policy: compact (set for this topic)
! retention: no limit with this policy
| cleanup.policy=compact
$ topics describe orders --json
| (indented) [{"topic": "orders", "partitions": [{"partition": 0, "leader": 1, "replicas": [1], "in_sync": [1], "first_offset": 0, "end_offset": 3}, {"partition": 1, "leader": 1, "replicas": [1], "in_sync": [1], "first_offset": 0, "end_offset": 2}, {"partition": 2, "leader": 1, "replicas": [1], "in_sync": [1], "first_offset": 0, "end_offset": 1}], "configs": {"retention.bytes": "0", "retention.ms": "999"}, "retention": {"cleanup.policy": {"value": "delete", "source": "default"}, "retention.bytes": {"value": "0", "source": "set for this topic"}, "retention.ms": {"value": "999", "source": "set for this topic"}}}]
$ topics describe orders missing
! walrusmq topics describe: there is no topic missing: `walrusmq topics list -b 127.0.0.1:19091` shows them
= exit 1
>>> leaderless("orders", 1); alter("DescribeTopicPartitions", {"partition_index": 1}, leader_id=-1, isr_nodes=[])
$ topics describe orders
| orders: 3 partitions, 4 records in those that have a leader
| PARTITION  LEADER  REPLICAS  IN SYNC  FIRST  END
| 0          node 1  1         1        0      3
| 1          none    1                  -      -
| 2          node 1  1         1        0      1
| copies: 1 (auto), too few for 1 segment
! cleanup policy: delete (default)
! retention: 999ms (set for this topic), up to 0 bytes in each partition (set for this topic)
| retention.bytes=0
| retention.ms=999
>>> refuse("DescribeConfigs", "TOPIC_AUTHORIZATION_FAILED")
$ topics describe prices
! the settings of prices aren't shown: they need the right DESCRIBE_CONFIGS
| prices: 1 partition, 0 records
| PARTITION  LEADER  REPLICAS  IN SYNC  FIRST  END
| 0          node 1  1         1        0      0
>>> refuse("DescribeConfigs", "TOPIC_AUTHORIZATION_FAILED")
$ topics describe prices --json
! the settings of prices aren't shown: they need the right DESCRIBE_CONFIGS
| (indented) [{"topic": "prices", "partitions": [{"partition": 0, "leader": 1, "replicas": [1], "in_sync": [1], "first_offset": 0, "end_offset": 0}], "configs": null, "retention": null}]
>>> refuse("DescribeConfigs", "INVALID_REQUEST")
$ topics describe prices
! walrusmq topics describe: the settings of prices: INVALID_REQUEST
= exit 1
>>> refuse("Metadata", "TOPIC_AUTHORIZATION_FAILED", {"name": "prices"})
$ topics describe prices
! walrusmq topics describe: topic prices: TOPIC_AUTHORIZATION_FAILED (the broker's ACLs don't allow this)
= exit 1
>>> alter("DescribeConfigs", {"name": "retention.ms"}, value=None)
$ topics describe prices
| prices: 1 partition, 0 records
| PARTITION  LEADER  REPLICAS  IN SYNC  FIRST  END
| 0          node 1  1         1        0      0
| cleanup.policy=compact
# A gateway pretends that one broker has it all. Node 0 is a node too.
>>> alter("DescribeTopicPartitions", replica_nodes=[0, 5, 6], isr_nodes=[0, 5], leader_id=0, copies=3)
>>> alter("DescribeTopicPartitions", {"partition_index": 1}, replica_nodes=[5, 6], isr_nodes=[5, 6], copies=4, segments_lacking_copies=2)
>>> alter("DescribeTopicPartitions", {"partition_index": 2}, replica_nodes=[0, 6], isr_nodes=[0], copies=5)
$ topics describe orders
| orders: 3 partitions, 5 records
| PARTITION  LEADER  REPLICAS  IN SYNC  FIRST  END
| 0          node 0  0,5,6     0,5      0      3
| 1          node 0  5,6       5,6      0      2
| 2          node 0  0,6       0        0      1
| copies: 2 (4 as nodes join), too few for 4 segments
! cleanup policy: delete (default)
! retention: 999ms (set for this topic), up to 0 bytes in each partition (set for this topic)
| retention.bytes=0
| retention.ms=999
>>> alter("DescribeTopicPartitions", replica_nodes=[1, 2], isr_nodes=[1, 2], copies=2)
>>> alter("Metadata", replica_nodes=[2, 1], isr_nodes=[1])
$ topics describe prices
| prices: 1 partition, 0 records
| PARTITION  LEADER  REPLICAS  IN SYNC  FIRST  END
| 0          node 1  2,1       1        0      0
| copies: 2, all complete
! cleanup policy: compact (set for this topic)
! retention: no limit with this policy
| cleanup.policy=compact
>>> alter("DescribeTopicPartitions", copies=2)
$ topics describe prices
| prices: 1 partition, 0 records
| PARTITION  LEADER  REPLICAS  IN SYNC  FIRST  END
| 0          node 1  1         1        0      0
| copies: 1 (2 as nodes join), all complete
! cleanup policy: compact (set for this topic)
! retention: no limit with this policy
| cleanup.policy=compact
# Other brokers only say how many replicas there are.
>>> alter("DescribeTopicPartitions", copies=-1); alter("Metadata", replica_nodes=[1, 2])
$ topics describe prices
| prices: 1 partition, 0 records
| PARTITION  LEADER  REPLICAS  IN SYNC  FIRST  END
| 0          node 1  1,2       1        0      0
| copies: 2, all complete
! cleanup policy: compact (set for this topic)
! retention: no limit with this policy
| cleanup.policy=compact
>>> lose("DescribeTopicPartitions", "version")
$ topics list --json
| (indented) [{"topic": "orders", "partitions": 3, "replicas": 1}, {"topic": "prices", "partitions": 1, "replicas": 1}]
>>> lose("DescribeTopicPartitions")
$ topics list --json
! walrusmq topics list: DescribeTopicPartitions failed (lost)
= exit 1
>>> alter("DescribeTopicPartitions", {"name": "orders"}, name="other"); alter("DescribeTopicPartitions", replica_nodes=[1, 2])
$ topics list --json
| (indented) [{"topic": "orders", "partitions": 3, "replicas": 1}, {"topic": "prices", "partitions": 1, "replicas": 2}]

## A change says what it deletes and how to undo it
>>> start()
$ topics alter --all -p 2
! There are no topics.
>>> topic("a"); topic("b", retention_ms=5000, retention_bytes=100)
$ topics alter -p 2
! walrusmq topics alter: name the topics, or use --all (see `walrusmq topics alter --help`)
= exit 2
$ topics alter a --all -p 2
! walrusmq topics alter: name the topics, or use --all (see `walrusmq topics alter --help`)
= exit 2
$ topics alter a
! walrusmq topics alter: say what to change, for example --config retention.ms=7d, --partitions 6 or --replicas 3 (see `walrusmq topics alter --help`)
= exit 2
$ topics alter a missing -p 2
! walrusmq topics alter: there is no topic missing: `walrusmq topics list -b 127.0.0.1:19091` shows them
= exit 1
$ topics alter a b a -p 2 --json
| {"topic": "a", "partitions": 2, "configs": {}}
| {"topic": "b", "partitions": 2, "configs": {}}
$ topics alter b -c retention.ms=5000 -c retention.bytes=100
| changed b
$ topics alter b -c retention.ms=1000 -c retention.bytes=99
! b now deletes records that are older than 1s, and the oldest records of a partition with more than 99 bytes. To undo that, run `walrusmq topics alter b --config retention.bytes=100 --config retention.ms=5000 -b 127.0.0.1:19091`
| changed b
$ topics alter b -c retention.ms=0 -c retention.bytes=-1
! b now deletes records that are older than 0ms. To undo that, run `walrusmq topics alter b --config retention.bytes=99 --config retention.ms=1000 -b 127.0.0.1:19091`
| changed b
$ topics describe b
| b: 2 partitions, 0 records
| PARTITION  LEADER  REPLICAS  IN SYNC  FIRST  END
| 0          node 1  1         1        0      0
| 1          node 1  1         1        0      0
! cleanup policy: delete (default)
! retention: 0ms (set for this topic)
| retention.bytes=-1
| retention.ms=0
$ topics alter b -c cleanup.policy=compact -c retention.ms=-1
! b now deletes all but the last record of each key. To undo that, run `walrusmq topics alter b --config cleanup.policy=delete --config retention.ms=0 -b 127.0.0.1:19091`
| changed b
$ topics alter b -c cleanup.policy=compact,delete -c retention.bytes=0
! b now deletes the oldest records of a partition with more than 0 bytes. To undo that, run `walrusmq topics alter b --config cleanup.policy=compact --config retention.bytes=-1 -b 127.0.0.1:19091`
| changed b
$ topics describe b
| b: 2 partitions, 0 records
| PARTITION  LEADER  REPLICAS  IN SYNC  FIRST  END
| 0          node 1  1         1        0      0
| 1          node 1  1         1        0      0
! cleanup policy: compact,delete (set for this topic)
! retention: forever (set for this topic), up to 0 bytes in each partition (set for this topic)
| cleanup.policy=compact,delete
| retention.bytes=0
| retention.ms=-1
$ topics alter --all --reset segment.ms -c segment.ms=1h
! walrusmq topics alter: both --config and --reset name segment.ms (see `walrusmq topics alter --help`)
= exit 2
$ topics alter --all --reset retention.bytes --reset no.such.setting
! walrusmq topics alter: a has no setting no.such.setting to reset. Nothing was changed
= exit 1
$ topics alter --all --reset retention.bytes --reset segment.ms --json
| {"topic": "a", "partitions": 2, "configs": {"retention.bytes": null, "segment.ms": null}}
| {"topic": "b", "partitions": 2, "configs": {"retention.bytes": null, "segment.ms": null}}
$ topics alter b --reset retention.ms
! b now deletes records that are older than 7d. To undo that, run `walrusmq topics alter b --config retention.ms=-1 -b 127.0.0.1:19091`
| changed b
>>> refuse("DescribeConfigs", "TOPIC_AUTHORIZATION_FAILED", times=1)
$ topics alter a -c retention.ms=1
| changed a
>>> refuse("DescribeConfigs", "INVALID_REQUEST")
$ topics alter a -c retention.ms=2
! walrusmq topics alter: the settings of topic a: INVALID_REQUEST
= exit 1
>>> alter("DescribeConfigs", {"name": "retention.ms"}, value="9000")
$ topics alter a -c retention.ms=8000
! a now deletes records that are older than 8s. To undo that, run `walrusmq topics alter a --config retention.ms=9000 -b 127.0.0.1:19091`
| changed a
>>> alter("DescribeConfigs", {"name": "segment.ms"}, name="vendor.setting")
$ topics alter a --reset vendor.setting
| changed a
$ topics alter a -p 1
! walrusmq topics alter: adding partitions to a: The topic a currently has 2 partition(s); 1 would not be an increase.
= exit 1
$ topics alter a -p 1 -c segment.ms=1d
! Only the settings of a were changed.
! walrusmq topics alter: adding partitions to a: The topic a currently has 2 partition(s); 1 would not be an increase.
= exit 1
>>> refuse("AlterPartitionReassignments", "INVALID_REQUEST")
$ topics alter a -p 3 -c segment.ms=1d -r 1
! Only the settings and partitions of a were changed.
! walrusmq topics alter: changing the copies of a: INVALID_REQUEST
= exit 1
$ topics alter a -r 1
| changed a
| The nodes now add or remove copies in the background, and clients can go on. To watch: `walrusmq topics describe a -b 127.0.0.1:19091`, or `walrusmq nodes -b 127.0.0.1:19091` for all topics.
$ topics alter a -r auto
| changed a
| The cluster has nodes for 1 of the copies. It makes the others as nodes join.
$ topics alter a -r auto --json
| {"topic": "a", "partitions": 3, "configs": {}, "replicas": "auto"}
>>> alter("DescribeTopicPartitions", copies=2)
$ topics alter a -r 1
| changed a
| The cluster has nodes for 1 of the copies. It makes the others as nodes join.
>>> alter("DescribeTopicPartitions", replica_nodes=[1, 2, 3])
$ topics alter a -r auto
| changed a
| The nodes now add or remove copies in the background, and clients can go on. To watch: `walrusmq topics describe a -b 127.0.0.1:19091`, or `walrusmq nodes -b 127.0.0.1:19091` for all topics.

## A change that deletes stored records needs a yes, and changes no topic before it
>>> start(); topic("fresh"); topic("old", 2); topic("table", cleanup_policy="compact"); topic("kept", retention_ms=-1)
>>> send("fresh", "abc"); send("old", "a", 1, ago_s=7200); send("table", [("k", "v")], ago_s=8 * 86_400); send("kept", "a", ago_s=8 * 86_400)
$ topics alter fresh old -c retention.ms=1h
! Warning: old would delete records that are older than 1h, which affects what is stored in old-1.
! walrusmq topics alter: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
$ topics describe fresh
| fresh: 1 partition, 3 records
| PARTITION  LEADER  REPLICAS  IN SYNC  FIRST  END
| 0          node 1  1         1        0      3
! cleanup policy: delete (default)
! retention: 7d (default)
$ topics alter fresh old -c retention.ms=3h
! fresh now deletes records that are older than 3h. To undo that, run `walrusmq topics alter fresh --config retention.ms=604800000 -b 127.0.0.1:19091`
| changed fresh
! old now deletes records that are older than 3h. To undo that, run `walrusmq topics alter old --config retention.ms=604800000 -b 127.0.0.1:19091`
| changed old
% topics alter old -c retention.ms=1h
< n
! Warning: old would delete records that are older than 1h, which affects what is stored in old-1.
! Cluster: 127.0.0.1:19091
! Change the settings anyway? [y/N]: n
= exit 130
% topics alter old -c retention.ms=90m
< y
! Warning: old would delete records that are older than 1h30m, which affects what is stored in old-1.
! Cluster: 127.0.0.1:19091
! Change the settings anyway? [y/N]: y
! old now deletes records that are older than 1h30m. To undo that, run `walrusmq topics alter old --config retention.ms=10800000 -b 127.0.0.1:19091`
| changed old
$ topics alter old -c retention.ms=1h --yes
! Warning: old would delete records that are older than 1h, which affects what is stored in old-1.
! old now deletes records that are older than 1h. To undo that, run `walrusmq topics alter old --config retention.ms=5400000 -b 127.0.0.1:19091`
| changed old
$ topics alter fresh -c retention.bytes=10
! Warning: fresh would delete the oldest records of a partition with more than 10 bytes, which affects what is stored in fresh-0.
! walrusmq topics alter: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
$ topics alter fresh -c retention.bytes=10kB
! fresh now deletes the oldest records of a partition with more than 10,000 bytes. To undo that, run `walrusmq topics alter fresh --config retention.bytes=-1 -b 127.0.0.1:19091`
| changed fresh
$ topics alter fresh -c cleanup.policy=compact
! Warning: fresh would delete all but the last record of each key, which affects what is stored in fresh-0.
! walrusmq topics alter: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
$ topics alter table --reset cleanup.policy
! Warning: table would delete records that are older than 7d, which affects what is stored in table-0.
! walrusmq topics alter: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
$ topics alter table -c cleanup.policy=compact,delete -c retention.ms=-1
| changed table
$ topics alter kept --reset retention.ms
! Warning: kept would delete records that are older than 7d, which affects what is stored in kept-0.
! walrusmq topics alter: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
$ topics alter kept -c retention.ms=soon
! walrusmq topics alter: retention.ms can't be 'soon': a duration looks like 500ms, 10s, 1h30m or 7d (see `walrusmq topics alter --help`)
= exit 2
# What can't be examined counts as affected.
>>> leaderless("fresh", 0)
$ topics alter fresh -c retention.ms=2h
! Warning: fresh would delete records that are older than 2h, which affects what is stored in fresh-0.
! walrusmq topics alter: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
>>> refuse("ListOffsets", "TOPIC_AUTHORIZATION_FAILED")
$ topics alter fresh -c retention.ms=2h
! Warning: fresh would delete records that are older than 2h, and may have such records: finding an offset of fresh-0: TOPIC_AUTHORIZATION_FAILED (the broker's ACLs don't allow this).
! walrusmq topics alter: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
>>> refuse("CreateTopics", "TOPIC_AUTHORIZATION_FAILED")
$ topics alter fresh --reset retention.ms
! Warning: the broker doesn't say what its retention.ms is, so fresh may lose records.
! walrusmq topics alter: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
>>> refuse("DescribeConfigs", "TOPIC_AUTHORIZATION_FAILED")
$ topics alter kept -c retention.ms=1d -c cleanup.policy=delete
! Warning: what another cleanup.policy deletes from kept can't be told without the right DESCRIBE_CONFIGS.
! Warning: kept would delete records that are older than 1d, which affects what is stored in kept-0.
! walrusmq topics alter: refused because of the warnings above. To go ahead anyway, add --yes
= exit 1

## A deletion asks first, and spares all topics if one is protected
>>> start(); topic("a"); topic("b"); topic("c"); topic("kept", walrus_deletion_protection="true")
$ topics delete a
! walrusmq topics delete: can't ask you to confirm, since the input isn't a terminal: add --yes
= exit 1
$ topics delete a missing -y
! walrusmq topics delete: there is no topic missing: `walrusmq topics list -b 127.0.0.1:19091` shows them
= exit 1
$ topics delete a kept -y
! walrusmq topics delete: kept is protected: set its walrus.deletion.protection to false first. Nothing was deleted
= exit 1
$ topics delete kept kept -y
! walrusmq topics delete: deleting topic kept: TOPIC_DELETION_DISABLED (kept is protected: set its walrus.deletion.protection to false first)
= exit 1
% topics delete a b
< n
! Cluster: 127.0.0.1:19091
! Delete a, b with all records? [y/N]: n
= exit 130
$ topics list -q
| a
| b
| c
| kept
% topics delete a b a
< y
! Cluster: 127.0.0.1:19091
! Delete a, b with all records? [y/N]: y
| deleted a
! This can't be undone: the cluster has no object store.
| deleted b
! This can't be undone: the cluster has no object store.
$ topics delete c --yes --json
| {"topic": "c", "deleted": true}
$ topics list -q
| kept
