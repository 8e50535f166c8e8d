# `walrusmq state`, `rollover` and `balance`.

## The state lists each segment with its holders
>>> start(); topic("t", 2); send("t", "abc")
$ rollover t -p 0
| t/0: node 1 leads segment 2
>>> send("t", "de")
$ rollover t --json
| {"topic": "t", "partition": 0, "segment": 3, "leader": 1}
| {"topic": "t", "partition": 1, "segment": 2, "leader": 1}
$ state t
| {"current_segment": 3, "leader_node": 1, "sealed_segments": {"1": 3, "2": 2}, "segment_leaders": {"1": 1, "2": 1, "3": 1}, "last_sealed_entry_offset": 5, "copies": 1, "in_sync_nodes": [1], "segment_holders": {"1": [1], "2": [1], "3": [1]}, "under_replicated_segments": [], "unreadable_segments": []}
% state t -p 1
| (indented) {"current_segment": 2, "leader_node": 1, "sealed_segments": {"1": 0}, "segment_leaders": {"1": 1, "2": 1}, "last_sealed_entry_offset": 0, "copies": 1, "in_sync_nodes": [1], "segment_holders": {"1": [1], "2": [1]}, "under_replicated_segments": [], "unreadable_segments": []}
$ state t --all
| {"0": {"current_segment": 3, "leader_node": 1, "sealed_segments": {"1": 3, "2": 2}, "segment_leaders": {"1": 1, "2": 1, "3": 1}, "last_sealed_entry_offset": 5, "copies": 1, "in_sync_nodes": [1], "segment_holders": {"1": [1], "2": [1], "3": [1]}, "under_replicated_segments": [], "unreadable_segments": []}, "1": {"current_segment": 2, "leader_node": 1, "sealed_segments": {"1": 0}, "segment_leaders": {"1": 1, "2": 1}, "last_sealed_entry_offset": 0, "copies": 1, "in_sync_nodes": [1], "segment_holders": {"1": [1], "2": [1]}, "under_replicated_segments": [], "unreadable_segments": []}}
$ state t -p 2
! walrusmq state: topic t has 2 partitions, numbered from 0
= exit 1
$ state t -p -1
! walrusmq state: topic t has 2 partitions, numbered from 0
= exit 1
$ state t -p 99999999999
! walrusmq state: topic t has 2 partitions, numbered from 0
= exit 1
$ state missing
! walrusmq state: there is no topic missing
= exit 1
$ state ''
! walrusmq state: the topic's name is empty
= exit 1
>>> refuse("DescribeTopicPartitions", "TOPIC_AUTHORIZATION_FAILED")
$ state t
! walrusmq state: topic t: TOPIC_AUTHORIZATION_FAILED (the broker's ACLs don't allow this)
= exit 1
>>> alter("DescribeTopicPartitions", {"partition_index": 1}, segments=[])
$ state t --all
! walrusmq state: the broker doesn't report segments: upgrade it
= exit 1
>>> watch("DescribeTopicPartitions", lambda asked: (asked.cursor.partition_index, asked.response_partition_limit))
>>> alter("DescribeTopicPartitions", replica_nodes=[1, 2], isr_nodes=[1, 2], offline_replicas=[2])
>>> alter("DescribeTopicPartitions", {"segment_id": 1}, members=[2])
$ state t
~ 0 s: DescribeTopicPartitions (0, 1)
| {"current_segment": 3, "leader_node": 1, "sealed_segments": {"1": 3, "2": 2}, "segment_leaders": {"1": 1, "2": 1, "3": 1}, "last_sealed_entry_offset": 5, "copies": 2, "in_sync_nodes": [1], "segment_holders": {"1": [2], "2": [1], "3": [1]}, "under_replicated_segments": [2, 3], "unreadable_segments": [1]}
>>> alter("DescribeTopicPartitions", isr_nodes=[], leader_id=0); alter("DescribeTopicPartitions", {"segment_id": 1}, is_stored=True, members=[])
>>> alter("DescribeTopicPartitions", {"segment_id": 2}, size_bytes=0, members=[])
$ state t
| {"current_segment": 3, "leader_node": 1, "sealed_segments": {"1": 3, "2": 2}, "segment_leaders": {"1": 1, "2": 1, "3": 1}, "last_sealed_entry_offset": 5, "copies": 1, "in_sync_nodes": [], "segment_holders": {"1": [], "2": [], "3": [1]}, "under_replicated_segments": [], "unreadable_segments": [], "stored_segments": [1]}
>>> alter("DescribeTopicPartitions", isr_nodes=[], leader_id=-1); alter("DescribeCluster", state="dead")
$ state t
| {"current_segment": 3, "leader_node": 1, "sealed_segments": {"1": 3, "2": 2}, "segment_leaders": {"1": 1, "2": 1, "3": 1}, "last_sealed_entry_offset": 5, "copies": 1, "in_sync_nodes": [], "segment_holders": {"1": [1], "2": [1], "3": [1]}, "under_replicated_segments": [], "unreadable_segments": [1, 2, 3]}
>>> alter("DescribeCluster", details=[])
$ state t
! walrusmq state: this command needs WalrusMQ, and the broker is another kind, such as Kafka: use that one's tools
= exit 1

## A rollover reports each partition that was refused
>>> start(); topic("t", 3); patch.setattr("walrusmq.client.admin.placement.ROLLOVERS_AT_ONCE", 2)
>>> def asked_for(request):
...     named = [(part.partition_index, part.replicas) for part in request.topics[0].partitions]
...     return named, request.to_next_node, request.to_automatic, request.timeout_ms
>>> watch("AlterPartitionReassignments", asked_for)
$ rollover t --to 1
~ 0 s: AlterPartitionReassignments ([(0, [1]), (1, [1])], False, False, 20000)
~ 0 s: AlterPartitionReassignments ([(2, [1])], False, False, 20000)
| t/0: node 1 leads segment 1
| t/1: node 1 leads segment 1
| t/2: node 1 leads segment 1
>>> refuse("AlterPartitionReassignments", "POLICY_VIOLATION", {"partition_index": 1}); watch("AlterPartitionReassignments", asked_for)
$ rollover t
~ 0 s: AlterPartitionReassignments ([(0, None), (1, None)], True, False, 20000)
~ 0 s: AlterPartitionReassignments ([(2, None)], True, False, 20000)
| t/0: node 1 leads segment 2
| t/2: node 1 leads segment 2
! walrusmq rollover: t/1: refused: POLICY_VIOLATION
= exit 1
$ rollover t -p 2 --to 7 --json
| {"topic": "t", "partition": 2, "segment": 2, "leader": 1}
! walrusmq rollover: t/2: The manual partition assignment includes broker 7, but no such broker is registered.
= exit 1
$ rollover t -p 3
! walrusmq rollover: t/3: there is no partition t/3
= exit 1
>>> refuse("AlterPartitionReassignments", "CLUSTER_AUTHORIZATION_FAILED")
$ rollover t
! walrusmq rollover: rolling t over: CLUSTER_AUTHORIZATION_FAILED (the broker's ACLs don't allow this)
= exit 1
>>> alter("DescribeCluster", details=[])
$ rollover t
! walrusmq rollover: this command needs WalrusMQ, and the broker is another kind, such as Kafka: use that one's tools
= exit 1

## Balancing releases all topics but pinned ones
>>> start(); topic("pinned", walrus_rotation="off"); topic("prices", 2, cleanup_policy="compact")
$ balance
! walrusmq balance: either name the topics, or give --all (see `walrusmq balance --help`)
= exit 2
$ balance prices --all
! walrusmq balance: either name the topics, or give --all (see `walrusmq balance --help`)
= exit 2
$ balance --all
| pinned: it is pinned, and stays where it is
| prices: the cluster chooses its nodes
>>> watch("AlterPartitionReassignments", lambda asked: (asked.to_automatic, len(asked.topics[0].partitions)))
>>> alter("DescribeCluster", is_balancing_on=False)
$ balance prices --json
~ 0 s: AlterPartitionReassignments (True, 2)
| {"topic": "prices", "is_automatic": true}
! warning: nothing moves while auto.leader.rebalance.enable is false
$ balance pinned
! walrusmq balance: the topic pinned is pinned: set its walrus.rotation to on
= exit 1
>>> refuse("AlterPartitionReassignments", "INVALID_REQUEST", {"partition_index": 0})
$ balance --all
! walrusmq balance: the topic pinned is pinned: set its walrus.rotation to on
= exit 1
>>> alter("DescribeCluster", details=[])
$ balance prices
! walrusmq balance: this command needs WalrusMQ, and the broker is another kind, such as Kafka: use that one's tools
= exit 1
