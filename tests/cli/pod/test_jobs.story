# The jobs of the Helm chart. (medium)
>>> from walrusmq.protocol.messages.describe_cluster import NodeDetails
>>> start()

## Surplus nodes are removed, the dead ones first
>>> def pods(*states, name="mq"):
...     details = [NodeDetails(node_id=at + 1, host=f"{name}-{at}.svc", state=state) for at, state in enumerate(states)]
...     alter("DescribeCluster", details=[*details, NodeDetails(node_id=9, state="joining")])
>>> def removals():
...     alter("UnregisterBroker", error_code=0)
...     watch("UnregisterBroker", lambda asked: asked.broker_id)
$ pod scale-down mq 3 --pods 3
>>> pods("live", "live", "dead"); removals()
$ pod scale-down mq 1 --pods 3
~ 0 s: UnregisterBroker 3
| node 3 (mq-2.svc) is removed
~ 0 s: UnregisterBroker 2
| node 2 (mq-1.svc) is removed
>>> pods("live", "dead", "live")
$ pod scale-down mq 2 --pods 3
! walrusmq pod scale-down: the pods that stay must be up before others are removed. Start mq-1.svc
= exit 1
>>> pods("live", "dead")
$ pod scale-down mq 2 --pods 3
>>> pods("live", name="")
$ pod scale-down mq 1 --pods 3
! walrusmq pod scale-down: a node advertises -0.svc, which names no pod. Remove the surplus nodes with `walrusmq node remove ID -b 127.0.0.1:19091`, and upgrade with --no-hooks
= exit 1
>>> pods("live", name="mqx")
$ pod scale-down mq 1 --pods 3
! walrusmq pod scale-down: a node advertises mqx-0.svc, which names no pod. Remove the surplus nodes with `walrusmq node remove ID -b 127.0.0.1:19091`, and upgrade with --no-hooks
= exit 1

## Only a stated min.insync.replicas stops a scale-down, and does so before the first removal
>>> def pods():
...     alter("DescribeCluster", details=[NodeDetails(node_id=at + 1, host=f"mq-{at}.svc", state="live") for at in range(3)])
>>> topic("payments", min_insync_replicas=2); pods()
$ pod scale-down mq 1 --pods 3
! walrusmq pod scale-down: 1 node can't meet the min.insync.replicas of payments (2). No pod is removed: keep a higher replicaCount, or first lower that setting, as with `walrusmq topics alter TOPIC --config min.insync.replicas=1 -b 127.0.0.1:19091`
= exit 1
>>> pods(); alter("UnregisterBroker", error_code=0)
>>> edit("DescribeCluster", lambda response: put(response.copies.topics_needing_all, names=["t"], total=1))
$ pod scale-down mq 2 --pods 3
! Warning: with 2 nodes left, 1 topic will have fewer replicas than asked for (t). Writes are then acknowledged by the replicas that remain, even below min.insync.replicas.
| node 3 (mq-2.svc) is removed

## Topics are created or updated once all nodes have joined
>>> lose("ApiVersions", "refused", times=1); edit("DescribeCluster", lambda response: response.details.append(NodeDetails(node_id=2, host="h" * (time.step_s > 1))))
$ pod provision '[{"name": "a"}, {"name": "b", "partitions": 2, "replicationFactor": 1, "config": {"retention.ms": "1h", "preallocate": false}}]' --pods 2
| waiting for the cluster: ApiVersions failed (refused)
| waiting for the cluster: 1 of 2 nodes have joined
| created topic a
| created topic b
= after 2 s
>>> watch("AlterPartitionReassignments"); watch("IncrementalAlterConfigs")
$ pod provision '[{"name": "a", "partitions": 2, "replicationFactor": 1, "config": {"segment.ms": 9000000}}, {"name": "b", "partitions": 2}]'
~ 0 s: AlterPartitionReassignments
~ 0 s: IncrementalAlterConfigs
| topic a is up to date
| topic b is up to date
$ topics describe a b --json
| (indented) [{"topic": "a", "partitions": [{"partition": 0, "leader": 1, "replicas": [1], "in_sync": [1], "first_offset": 0, "end_offset": 0}, {"partition": 1, "leader": 1, "replicas": [1], "in_sync": [1], "first_offset": 0, "end_offset": 0}], "configs": {"segment.ms": "9000000"}, "retention": {"cleanup.policy": {"value": "delete", "source": "default"}, "retention.bytes": {"value": "-1", "source": "default"}, "retention.ms": {"value": "604800000", "source": "default"}}}, {"topic": "b", "partitions": [{"partition": 0, "leader": 1, "replicas": [1], "in_sync": [1], "first_offset": 0, "end_offset": 0}, {"partition": 1, "leader": 1, "replicas": [1], "in_sync": [1], "first_offset": 0, "end_offset": 0}], "configs": {"preallocate": "false", "retention.ms": "3600000"}, "retention": {"cleanup.policy": {"value": "delete", "source": "default"}, "retention.bytes": {"value": "-1", "source": "default"}, "retention.ms": {"value": "3600000", "source": "set for this topic"}}}]

## A test sends a record through a topic of its own
>>> mask(r"(?<=helm-test-)\w+"); import secrets; patch.setattr(secrets, "token_bytes", lambda size=32: b"a" * size)
$ pod test
| sent a record, and read it back
>>> admin.list_topics(); before("ListOffsets", lambda: send_again(), times=1)
| []
>>> async def send_again():
...     await send((await admin.list_topics())[0], "b")
$ pod test
! walrusmq pod test: sent b'aaaaaaaaaaaaaaaa', but read [b'aaaaaaaaaaaaaaaa', b'b']
= exit 1
>>> refuse("DeleteTopics", "TOPIC_DELETION_DISABLED"); alter("IncrementalAlterConfigs", error_code=0); watch("IncrementalAlterConfigs", lambda asked: [(each.name, each.value) for each in asked.resources[0].configs])
$ pod test
~ 0 s: IncrementalAlterConfigs [('retention.ms', '1000')]
! The topic helm-test-xxxxxxxx stays, since it can't be deleted here. Its records expire.
| sent a record, and read it back
>>> refuse("DeleteTopics", "TOPIC_AUTHORIZATION_FAILED")
$ pod test
! walrusmq pod test: deleting topic helm-test-xxxxxxxx: TOPIC_AUTHORIZATION_FAILED (the broker's ACLs don't allow this)
= exit 1
