# `walrusmq node drain`, `remove` and `recover`. (medium)
>>> from walrusmq.protocol.messages.describe_cluster import *

## A drain retries one partition at growing pauses
>>> start(); topic("a", 2); topic("b")
>>> def with_others(state="live"):
...     edit("DescribeCluster", lambda response: response.details.append(NodeDetails(node_id=2, state=state)))
...     if state == "live":
...         alter("IncrementalAlterConfigs", error_code=0)
...         watch("IncrementalAlterConfigs", lambda asked: [(part.name, part.config_operation, part.value) for part in asked.resources[0].configs])
>>> def refuse_moves(**aim):
...     refuse("AlterPartitionReassignments", "POLICY_VIOLATION", {"partition_index": 0}, error_message="no room", **aim)
...     watch("AlterPartitionReassignments", lambda asked: (asked.topics[0].name, [part.partition_index for part in asked.topics[0].partitions]))
$ node drain 1
! walrusmq node drain: no other node could take over from node 1
= exit 1
$ node drain 1 --cancel
| node 1 leads new partitions again
>>> with_others("dead")
$ node drain 3
! walrusmq node drain: there is no node 3: the cluster has 1, 2
= exit 1
>>> with_others("dead")
$ node drain 2 --cancel
! walrusmq node drain: node 2 is dead: only a live node can hand over what it leads
= exit 1
>>> with_others("draining")
$ node drain 1
! walrusmq node drain: no other node could take over from node 1
= exit 1
>>> with_others(); refuse_moves(); alter("DescribeTopicPartitions", {"partition_index": 1}, leader_id=2, after=3)
$ node drain 1 --timeout 9
~ 0 s: IncrementalAlterConfigs [('node.draining', 0, 'true')]
| node 1 is handing over 3 partitions
~ 0 s: AlterPartitionReassignments ('a', [0, 1])
~ 0 s: AlterPartitionReassignments ('b', [0])
~ 1 s: IncrementalAlterConfigs [('node.draining', 0, 'true')]
~ 1 s: AlterPartitionReassignments ('a', [1])
~ 3 s: IncrementalAlterConfigs [('node.draining', 0, 'true')]
~ 3 s: AlterPartitionReassignments ('b', [0])
~ 7 s: IncrementalAlterConfigs [('node.draining', 0, 'true')]
| node 1 is handing over 2 partitions
~ 7 s: AlterPartitionReassignments ('a', [0])
~ 7 s: AlterPartitionReassignments ('b', [0])
~ 8 s: IncrementalAlterConfigs [('node.draining', 0, 'true')]
~ 8 s: AlterPartitionReassignments ('b', [0])
! walrusmq node drain: node 1 didn't drain in time: b/0 is still there (no room). Drain it again, or use --cancel
= exit 1 after 9 s
>>> with_others(); refuse_moves()
>>> alter("DescribeTopicPartitions", leader_id=2, after=1); alter("DescribeCluster", {"node_id": 1}, state="dead", after=1)
$ node drain 1 --json
~ 0 s: IncrementalAlterConfigs [('node.draining', 0, 'true')]
! node 1 is handing over 3 partitions
~ 0 s: AlterPartitionReassignments ('a', [0, 1])
~ 0 s: AlterPartitionReassignments ('b', [0])
| {"node_id": 1, "draining": true}
= after 1 s
>>> with_others(); before("DescribeTopicPartitions", lambda: sleep(9))
$ node drain 1 --timeout 1
~ 0 s: IncrementalAlterConfigs [('node.draining', 0, 'true')]
! walrusmq node drain: node 1 didn't drain in time: the cluster hasn't answered. Drain it again, or use --cancel
= exit 1 after 1 s
# The new coordinator must have all segments of the offsets that the node has.
>>> commit("billing", a=[0]); with_others(); alter("DescribeTopicPartitions", leader_id=2)
$ node drain 1 --timeout 1
~ 0 s: IncrementalAlterConfigs [('node.draining', 0, 'true')]
! walrusmq node drain: node 1 didn't drain in time: it is still copying committed offsets to the others. Drain it again, or use --cancel
= exit 1 after 1 s
>>> with_others(); alter("DescribeTopicPartitions", leader_id=2); alter("DescribeTopicPartitions", members=[1, 2], after=11)
$ node drain 1
~ 0 s: IncrementalAlterConfigs [('node.draining', 0, 'true')]
| node 1 leads nothing: it can stop. It leads partitions again after a restart.
= after 1 s
>>> with_others(); alter("DescribeTopicPartitions", leader_id=2); alter("DescribeTopicPartitions", members=[3])
$ node drain 1
~ 0 s: IncrementalAlterConfigs [('node.draining', 0, 'true')]
| node 1 leads nothing: it can stop. It leads partitions again after a restart.

## A removal warns, and shows each new state once
>>> start()
>>> from walrusmq.broker.metadata.value_changes import ValueChange
>>> def cluster(**more):
...     others = [NodeDetails(node_id=2, state="live", rack="east"), NodeDetails(node_id=3, state="dead", host="h")]
...     edit("DescribeCluster", lambda response: put(response, details=[others[1], others[0], *response.details], **more))
...     watch("DescribeCluster", lambda asked: asked.removed_nodes)
>>> def answers(*messages):
...     left = list(messages)
...     edit("UnregisterBroker", lambda response: put(response, error_code=60 if left else 0, error_message=left.pop(0) if left else None))
...     watch("UnregisterBroker", lambda asked: (asked.broker_id, asked.loses_records))
$ node remove 2
! walrusmq node remove: there is no node 2: the cluster has 1
= exit 1
$ node remove 1
! walrusmq node remove: node 1 is the only voter: without it there is no cluster
= exit 1
>>> cluster(removal_effects=[ReportedWarning(what="a limit goes", advice="set it")]); answers("2 left", "2 left", "1 left")
% node remove 2
~ 0 s: DescribeCluster [2]
! note: a limit goes: set it
! note: node 2 is the last in rack east. With 2 racks left, losing one can stop the cluster
~ 0 s: DescribeCluster []
~ 0 s: UnregisterBroker (2, False)
| 2 left
~ 1 s: UnregisterBroker (2, False)
~ 2 s: UnregisterBroker (2, False)
| 1 left
~ 3 s: UnregisterBroker (2, False)
| node 2 is removed. You can delete its data folder.
= after 3 s
>>> short = ReplicaDetails(topics_needing_all=SomeTopics(names=["t"], total=2)); cluster(copies=short)
% node remove 3
< no
~ 0 s: DescribeCluster [3]
! Warning: with 2 nodes left, 2 topics will have fewer replicas than asked for (t and 1 more). Writes are then acknowledged by the replicas that remain, even below min.insync.replicas.
! Cluster: 127.0.0.1:19091
! Remove node 3 anyway? [y/N]: no
= exit 130
>>> cluster(copies=short); answers()
% node remove 3 --lose-records
< Y
~ 0 s: DescribeCluster [3]
! Warning: with 2 nodes left, 2 topics will have fewer replicas than asked for (t and 1 more). Writes are then acknowledged by the replicas that remain, even below min.insync.replicas.
! Cluster: 127.0.0.1:19091
! Remove node 3 anyway? [y/N]: Y
~ 0 s: DescribeCluster []
~ 0 s: UnregisterBroker (3, True)
| node 3 is removed. You can delete its data folder.
>>> cluster(copies=short)
% node remove 3
~ 0 s: DescribeCluster [3]
! Warning: with 2 nodes left, 2 topics will have fewer replicas than asked for (t and 1 more). Writes are then acknowledged by the replicas that remain, even below min.insync.replicas.
! Cluster: 127.0.0.1:19091
! Remove node 3 anyway? [y/N]: ^D
= exit 130
>>> cluster(copies=short)
$ node remove 3
~ 0 s: DescribeCluster [3]
! Warning: with 2 nodes left, 2 topics will have fewer replicas than asked for (t and 1 more). Writes are then acknowledged by the replicas that remain, even below min.insync.replicas.
! walrusmq node remove: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
>>> cluster(removal_effects=[ReportedWarning(what=f"the removal changes {ValueChange('log.retention.ms', '-1', '5').describe()}", advice="set it")])
$ node remove 3
~ 0 s: DescribeCluster [3]
! Warning: the removal changes log.retention.ms from -1 to 5, which can delete or refuse more: set it.
! walrusmq node remove: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
>>> cluster(copies=short); answers()
% node remove 3 --yes
< no
~ 0 s: DescribeCluster [3]
! Warning: with 2 nodes left, 2 topics will have fewer replicas than asked for (t and 1 more). Writes are then acknowledged by the replicas that remain, even below min.insync.replicas.
~ 0 s: DescribeCluster []
~ 0 s: UnregisterBroker (3, False)
| node 3 is removed. You can delete its data folder.
>>> cluster(copies=short); answers("1 left")
% node remove 3 --json --force
~ 0 s: DescribeCluster [3]
! Warning: with 2 nodes left, 2 topics will have fewer replicas than asked for (t and 1 more). Writes are then acknowledged by the replicas that remain, even below min.insync.replicas.
~ 0 s: DescribeCluster []
~ 0 s: UnregisterBroker (3, False)
! 1 left
~ 1 s: UnregisterBroker (3, False)
| {"node_id": 3, "removed": true}
= after 1 s
>>> cluster(); answers("a", "b", "c"); interrupt(0.5)
$ node remove 3
~ 0 s: DescribeCluster [3]
~ 0 s: DescribeCluster []
~ 0 s: UnregisterBroker (3, False)
| a
!
! node 3 stays in the cluster. Data that has already moved won't move back.
= exit 130
>>> cluster(); lose("UnregisterBroker")
$ node remove 3
~ 0 s: DescribeCluster [3]
~ 0 s: DescribeCluster []
! walrusmq node remove: UnregisterBroker failed (lost)
= exit 1

## A removal is refused if fewer nodes are left than a stated min.insync.replicas
>>> start(3); start(); topic("usual"); topic("payments", min_insync_replicas=4)
$ node remove 4
! Warning: 3 nodes can't meet the min.insync.replicas of payments (4): lower it first, or add a node.
! walrusmq node remove: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
>>> refuse("DescribeConfigs", "TOPIC_AUTHORIZATION_FAILED")
$ node remove 4
! Warning: min.insync.replicas can't be read (the settings of payments: TOPIC_AUTHORIZATION_FAILED (the broker's ACLs don't allow this)), and may need more nodes: lower it first, or add a node.
! walrusmq node remove: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
>>> admin.alter_configs("payments", {"min.insync.replicas": "3"})
$ node set min.insync.replicas 4
| set min.insync.replicas to 4
$ node remove 4
! Warning: 3 nodes can't meet the min.insync.replicas of the nodes (4), usual (4): lower it first, or add a node.
! walrusmq node remove: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
>>> alter("UnregisterBroker", error_code=0)
$ node remove 4 --yes
! Warning: 3 nodes can't meet the min.insync.replicas of the nodes (4), usual (4): lower it first, or add a node.
| node 4 is removed. You can delete its data folder.

## A setting that deletes stored records needs a yes
>>> start(log_retention_ms="30d"); topic("old"); topic("own", retention_ms=-1); topic("empty")
>>> send("old", "a", ago_s=40 * 86_400); send("own", "a", ago_s=40 * 86_400)
$ node set log.retention.ms forever
| set log.retention.ms to -1
$ node set log.retention.ms 50d
| set log.retention.ms to 4320000000
$ node set log.retention.ms 35d
! Warning: old would delete records that are older than 35d, which affects what is stored in old-0.
! walrusmq node set: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
$ node set log.retention.hours 1
! Warning: old would delete records that are older than 1h, which affects what is stored in old-0.
! walrusmq node set: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
$ node set log.retention.ms --reset
! Warning: old would delete records that are older than 30d, which affects what is stored in old-0.
! walrusmq node set: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
$ node set log.cleanup.policy compact
! Warning: old would delete all but the last record of each key, which affects what is stored in old-0.
! Warning: own would delete all but the last record of each key, which affects what is stored in own-0.
! walrusmq node set: refused because of the warnings above. To go ahead anyway, add --yes
= exit 1
$ node set log.retention.bytes 10
! Warning: old would delete the oldest records of a partition with more than 10 bytes, which affects what is stored in old-0.
! Warning: own would delete the oldest records of a partition with more than 10 bytes, which affects what is stored in own-0.
! walrusmq node set: refused because of the warnings above. To go ahead anyway, add --yes
= exit 1
$ node set log.retention.bytes --reset
| reset log.retention.bytes
$ node get log.retention.ms
| SETTING           NODES  VALUE       SOURCE
| log.retention.ms  all    4320000000  node set, in place of 2592000000
! note: the cluster has log.retention.ms=4320000000, which was set at run time: it stays, even through restarts, until you run `walrusmq node set log.retention.ms --reset -b 127.0.0.1:19091`
$ node set log.retention.ms --reset --yes
! Warning: old would delete records that are older than 30d, which affects what is stored in old-0.
| reset log.retention.ms

## A stopped node is recovered without the lost ones
>>> start(3, slow_request_ms=500); mask(r"(?<=term )\d+|(?<=entry )\d+|(?<=\"term\": )\d+|(?<=\"entry\": )\d+")
>>> admin.create_topic("a", partitions=3, replication_factor=1); admin.create_topic("b", partitions=3, replication_factor=1)
>>> from walrusmq.client.configs import alter_request; _ = await admin.ask(alter_request(4, "2", {"slow.request.ms": "9"}), node=2)
$ node get slow.request.ms
| SETTING          NODES  VALUE  SOURCE
| slow.request.ms  1,3    500    start settings
| slow.request.ms  2      9      set for this node, in place of 500
>>> lose("DescribeConfigs", "version", when=lambda asked: asked.resources[0].resource_name == "3"); alter("DescribeCluster", {"node_id": 2}, state="dead")
$ node get num.partitions
! warning: node 2 isn't shown: it is dead
! warning: node 3 isn't shown: DescribeConfigs failed (version)
| SETTING         NODES  VALUE  SOURCE
| num.partitions  1      1      default
>>> edit("Metadata", lambda response: put(response, brokers=[broker for broker in response.brokers if broker.node_id != 3]))
$ node get num.partitions
! warning: node 3 isn't shown: it lacks the listener that this command uses
| SETTING         NODES  VALUE  SOURCE
| num.partitions  1,2    1      default
$ node recover --data-dir node-1
! walrusmq node recover: the data folder FOLDER/node-1 is in use by this very process: stop that node, or give this one another data.dir
= exit 1
>>> stop(3); stop(2); stop(1); limit("nodes.recover.MAX_TOPICS_SHOWN", 1)
$ node recover --data-dir node-1
| Node 1 of cluster xxxxxxxxxxxxxxxxxxxxxx. Voters: 1, 2, 3; learners: none.
| Its metadata goes up to term x, entry xx.
| To continue without nodes that are permanently lost, name them: --lost 2,3
$ node recover --data-dir node-1 --json
! Node 1 of cluster xxxxxxxxxxxxxxxxxxxxxx. Voters: 1, 2, 3; learners: none.
! Its metadata goes up to term x, entry xx.
| {"node_id": 1, "cluster_id": "xxxxxxxxxxxxxxxxxxxxxx", "voters": [1, 2, 3], "learners": [], "term": x, "entry": xx, "recovered": false}
$ node recover --data-dir node-1 --lost 2,x
! walrusmq node recover: invalid value for '--lost': '2,x' isn't a list of node ids like 2,3 (see `walrusmq node recover --help`)
= exit 2
$ node recover --data-dir node-1 --lost 2,3 --moved
! walrusmq node recover: give either --lost or --moved (see `walrusmq node recover --help`)
= exit 2
$ node recover --data-dir node-1 --lost 2,3
| Node 1 of cluster xxxxxxxxxxxxxxxxxxxxxx. Voters: 1, 2, 3; learners: none.
| Its metadata goes up to term x, entry xx.
|
| This is the last resort, for nodes that are lost for good. It can't be undone: copy the data folder first.
|
| - Never start the lost nodes (2, 3) with their data folders again. If enough of them run,
|   they form a second cluster, and clients write to both.
| - Changes that never reached this node are lost: new topics, settings, deletions.
|   Run this command on each node that is left, without --lost. Recover the one with the highest term; if terms
|   are the same, the one with the highest entry.
| - 4 partitions will lose records that only the lost nodes had. Consumers skip the gap:
|   a (2) and 1 more topics.
|
! walrusmq node recover: can't ask you to confirm, since the input isn't a terminal: add --yes
= exit 1
% node recover --data-dir node-1 --lost 2 --lost 3
< no
| Node 1 of cluster xxxxxxxxxxxxxxxxxxxxxx. Voters: 1, 2, 3; learners: none.
| Its metadata goes up to term x, entry xx.
|
| This is the last resort, for nodes that are lost for good. It can't be undone: copy the data folder first.
|
| - Never start the lost nodes (2, 3) with their data folders again. If enough of them run,
|   they form a second cluster, and clients write to both.
| - Changes that never reached this node are lost: new topics, settings, deletions.
|   Run this command on each node that is left, without --lost. Recover the one with the highest term; if terms
|   are the same, the one with the highest entry.
| - 4 partitions will lose records that only the lost nodes had. Consumers skip the gap:
|   a (2) and 1 more topics.
|
! Recover node 1 without 2, 3? [y/N]: no
= exit 130
$ node recover --data-dir node-2 --moved
| Node 2 will vote as soon as it starts, and its partitions keep their offsets. If it has already run on this folder, a gap from that start stays.
% node recover --data-dir node-3 --lost 1,2
< Yes
| Node 3 of cluster xxxxxxxxxxxxxxxxxxxxxx. Voters: 1, 2, 3; learners: none.
| Its metadata goes up to term x, entry xx.
|
| This is the last resort, for nodes that are lost for good. It can't be undone: copy the data folder first.
|
| - Never start the lost nodes (1, 2) with their data folders again. If enough of them run,
|   they form a second cluster, and clients write to both.
| - Changes that never reached this node are lost: new topics, settings, deletions.
|   Run this command on each node that is left, without --lost. Recover the one with the highest term; if terms
|   are the same, the one with the highest entry.
| - 4 partitions will lose records that only the lost nodes had. Consumers skip the gap:
|   a (2) and 1 more topics.
|
! Recover node 3 without 1, 2? [y/N]: Yes
| Node 3 is now the only voter. Start it with `walrusmq serve`.
$ node recover --data-dir node-1 --lost 2,3 --yes --json
! Node 1 of cluster xxxxxxxxxxxxxxxxxxxxxx. Voters: 1, 2, 3; learners: none.
! Its metadata goes up to term x, entry xx.
!
! This is the last resort, for nodes that are lost for good. It can't be undone: copy the data folder first.
!
! - Never start the lost nodes (2, 3) with their data folders again. If enough of them run,
!   they form a second cluster, and clients write to both.
! - Changes that never reached this node are lost: new topics, settings, deletions.
!   Run this command on each node that is left, without --lost. Recover the one with the highest term; if terms
!   are the same, the one with the highest entry.
! - 4 partitions will lose records that only the lost nodes had. Consumers skip the gap:
!   a (2) and 1 more topics.
!
| {"node_id": 1, "cluster_id": "xxxxxxxxxxxxxxxxxxxxxx", "voters": [1, 2, 3], "learners": [], "term": x, "entry": xx, "recovered": true}
$ node recover --data-dir node-1
| Node 1 of cluster xxxxxxxxxxxxxxxxxxxxxx. Voters: 1; learners: none.
| Its metadata goes up to term x, entry xx.
| It is the cluster's only node, so it needs no recovery.
