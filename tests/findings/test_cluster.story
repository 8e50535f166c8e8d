# The rules about a cluster, its racks and its balance. Each case is a healthy cluster with some differences.
>>> from walrusmq.findings import cluster as rules, placement
>>> from walrusmq.protocol.messages.describe_cluster import *
>>> def cluster(*differences, count=3, racks="", controller_id=1, problems=(), **more):
...     healthy = dict(state="live", is_voter=True, version="1.0", highest_feature_level=11, entries=0, calm_checks=2, idle_checks=2, size_bytes=0)
...     nodes = [NodeDetails(node_id=at + 1, internal_host=f"n{at + 1}", internal_port=1, rack=racks[at : at + 1].strip(), **healthy) for at in range(len(racks) or count)]
...     for node, fields in zip(nodes, differences):
...         put(node, **fields)
...     copies = ReplicaDetails(feature_level=11, placement=PlacementDetails(is_balancing_on=True))
...     for name, value in more.items():
...         put(copies if hasattr(copies, name) else copies.placement, **{name: value})
...     return DescribeClusterResponse(details=nodes, controller_id=controller_id, problems=list(problems), copies=copies)
>>> def lines(described):
...     return [f"{found.verdict}: {found.what} [{found.advice}]" for found in rules.about_cluster(described)]
>>> def judge(*differences, **more):
...     usual, found = lines(cluster(count=len(more.get("racks", "")) or more.get("count", 3))), lines(cluster(*differences, **more))
...     return [line for line in found if line not in usual] + [f"not {line}" for line in usual if line not in found]
>>> dead, learner, fresh, some = {"state": "dead"}, {"is_voter": False}, {"calm_checks": 1}, SomeTopics(names=["t"], total=2)

## Voters and nodes that are down
>>> lines(cluster()); lines(cluster(count=1)); lines(cluster(count=2))
| ok: every segment has all its copies []
| ok: 3 nodes of version 1.0 []
| ok: 1 node of version 1.0 []
| ok: every segment has all its copies []
| ok: 2 nodes of version 1.0 []
>>> judge({}, learner, count=2)
| warning: node 1 must not fail: it is the only voter, and the cluster stops without it [with three live nodes, any one may fail]
>>> judge(controller_id=-1)
| problem: the cluster has no controller, and takes no records without one [wait a moment. If it stays so, check the nodes' logs, and the network between them]
| not ok: every segment has all its copies []
>>> judge(*[{"is_voter": False, "version": "", "highest_feature_level": -1}] * 3, controller_id=-1, feature_level=-1)
| ok: 3 brokers (not WalrusMQ) []
| not ok: every segment has all its copies []
| not ok: 3 nodes of version 1.0 []
>>> judge({"state": "draining"}, dead, {"state": "silent"})
| problem: the cluster takes no records: it needs a majority of its 3 voters, and these are down: 2, 3 [start the nodes that are down. If their disks are lost, stop a node that has kept its disk, and run `walrusmq node recover` on its folder. The others then join with empty folders, and without node.id]
| problem: node 2 is dead [start it]
| problem: node 3 is silent [start it]
| not ok: every segment has all its copies []
>>> judge({}, dead, count=2)
| problem: the cluster takes no records: it needs a majority of its 2 voters, and these are down: 2 [start the nodes that are down. If their disks are lost, stop a node that has kept its disk, and run `walrusmq node recover` on its folder. The others then join with empty folders, and without node.id]
| problem: node 2 is dead [start it]
>>> judge({}, dead, {"state": "joining", "is_abstaining": True})
| problem: the cluster takes no records: these voters are up, but don't vote with copied data folders: 3 [start the nodes that are down (2). If a folder was only moved, stop its node and run `walrusmq node recover --moved`. Never do that for a backup or a disk's snapshot: if the other nodes are lost, see `walrusmq node recover --help`]
| problem: node 2 is dead [start it]
| problem: node 3 runs on a copied data folder, and doesn't serve yet [it catches up by itself once the other nodes have a controller]
>>> judge({}, {"is_abstaining": True}, {"is_abstaining": True})
| problem: the cluster takes no records: these voters are up, but don't vote with copied data folders: 2, 3 [check again in a moment. If a folder was only moved, stop its node and run `walrusmq node recover --moved`. Never do that for a backup or a disk's snapshot: if the other nodes are lost, see `walrusmq node recover --help`]
>>> judge(dead | {"session_age_ms": 299_999}, {}, {}, {"state": "silent", "session_age_ms": 300_000}, count=5)
| problem: node 1 is dead [start it, or first add another node and then remove this one with `walrusmq node remove 1`. If it is running, check its network and the MTU. Other nodes have copies of all its records]
| problem: node 4 is silent [start it, or first add another node and then remove this one with `walrusmq node remove 4`. If it is running, check its network and the MTU]
| not ok: every segment has all its copies []
>>> judge(dead | {"session_age_ms": 300_000}, {}, {}, dead, count=5, awaited_nodes=[4])
| problem: node 1 is dead, and has been silent for 5 minutes [unless it is about to return, first add another node, and then remove this one with `walrusmq node remove 1`]
| problem: node 4 is dead, and clients wait for it [start it. If it is gone for good, run `walrusmq node remove 4`, which says if records would be lost]
>>> judge(dead, feature_level=-1)
| problem: node 1 is dead [start it, or first add another node and then remove this one with `walrusmq node remove 1`. If it is running, check its network and the MTU]
| not ok: every segment has all its copies []
>>> judge(dead, unreadable_segments=1)
| problem: 1 segment can't be read, in  [a failover is under way: check again. If it doesn't end, look for a lossy network or full disks. `walrusmq state TOPIC --all` lists a topic's segments]
| problem: node 1 is dead [start it, or first add another node and then remove this one with `walrusmq node remove 1`. If it is running, check its network and the MTU]
| not ok: every segment has all its copies []
>>> judge(dead | {"disk_problem": "it is broken", "faulty_part": 1, "slow_sync_ms": 5}, awaited_nodes=[1])
| problem: node 1 has stepped aside: it is broken. Clients wait for it [check the disk. The node comes back by itself once that works]
>>> judge(dead | {"disk_problem": "the disk is fine", "faulty_part": 2})
| problem: node 1 has stepped aside: the disk is fine [check the network. The node comes back by itself once that works]
>>> judge(dead | {"disk_problem": "the disk is old", "faulty_part": 1}, dead | {"disk_problem": "no link"}, count=5)
| problem: node 1 has stepped aside: the disk is old [check the disk. The node comes back by itself once that works]
| problem: node 2 has stepped aside: no link [check the network. The node comes back by itself once that works]
>>> judge({"slow_sync_ms": 1500}, problems=["node 2 hasn't answered"])
| warning: node 2 hasn't answered []
| warning: node 1 has a slow disk: a sync takes 1,500 ms [each record waits for a sync. Check whether the disk is throttled or busy, or use a faster one]

## Links, replicas and versions
>>> judge({"unreachable_nodes": [2, 3]}, {"unreachable_nodes": [1]}, {"unreachable_nodes": [2]})
| warning: nodes 1 and 2 can't reach each other, although both are running [check firewalls, routes and the MTU between n1:1 and n2:1. Stop no node until then, or partitions may become unavailable]
| warning: node 1 can't reach node 3, although both are running [check firewalls, routes and the MTU between n1:1 and n3:1. Stop no node until then, or partitions may become unavailable]
| warning: node 3 can't reach node 2, although both are running [check firewalls, routes and the MTU between n3:1 and n2:1. Stop no node until then, or partitions may become unavailable]
>>> judge({"unreachable_nodes": [2, 3]}, {"entries": -1}, dead)
| problem: node 3 is dead [start it, or first add another node and then remove this one with `walrusmq node remove 3`. If it is running, check its network and the MTU. Other nodes have copies of all its records]
>>> judge(unwritable_partitions=1, under_replicated_partitions=1, unavailable_topics=["t"], unavailable_topic_count=2)
| problem: 1 partition can't be written, in t and 1 more [a failover is under way: check again. If it doesn't end, look for a lossy network or full disks. `walrusmq state t --all` lists a topic's segments]
| not ok: every segment has all its copies []
>>> judge(unwritable_partitions=2, unreadable_segments=3, partitions_without_leader=1, awaited_nodes=[1])
| problem: 2 partitions can't be written, and 4 segments can't be read, in  [start the nodes that are down. `walrusmq state TOPIC --all` lists a topic's segments]
| not ok: every segment has all its copies []
>>> judge({"unreachable_nodes": [2]}, unwritable_partitions=1, under_replicated_partitions=2)
| problem: 1 partition can't be written, in  [repair the network between the nodes. `walrusmq state TOPIC --all` lists a topic's segments]
| warning: node 1 can't reach node 2, although both are running [check firewalls, routes and the MTU between n1:1 and n2:1. Stop no node until then, or partitions may become unavailable]
| warning: copies are missing for 1 partition, in  [repair the network between the nodes. Stop no node until then. `walrusmq state TOPIC --all` lists a topic's segments]
| not ok: every segment has all its copies []
>>> judge(under_replicated_partitions=3, under_replicated_segments=2, repair_bytes=900 << 20, lacking_topics=["t", "u"], lacking_topic_count=2)
| warning: copies are missing for 3 partitions and 2 sealed segments (900.0 MiB to copy), in t, u [the nodes copy them by themselves. If that doesn't end, look for a lossy network or full disks. Stop no node until then. `walrusmq state t --all` lists a topic's segments]
| not ok: every segment has all its copies []
>>> judge(dead, under_replicated_segments=1)
| problem: node 1 is dead [start it, or first add another node and then remove this one with `walrusmq node remove 1`. If it is running, check its network and the MTU. Other nodes have copies of all its records]
| warning: copies are missing for 1 sealed segment (0.0 MiB to copy), in  [start or replace the nodes that are down, and remove each one that you have replaced. Stop no node until then. `walrusmq state TOPIC --all` lists a topic's segments]
| not ok: every segment has all its copies []
>>> judge(single_copy_topics=["t"], single_copy_topic_count=1)
| warning: 1 topic has only one copy: t [one lost disk loses records. Run `walrusmq topics alter t --replicas 3`]
>>> judge(single_copy_topics=["t", "u"], single_copy_topic_count=2)
| warning: 2 topics have only one copy: t, u [one lost disk loses records. Run `walrusmq topics alter t --replicas 3`, and the same for the others]
>>> judge(single_copy_topics=["t"], single_copy_topic_count=1, count=2)
| []
>>> judge(capped_topics=some)
| warning: these topics have fewer replicas than they ask for: t and 1 more [add nodes, or accept it with `walrusmq topics alter t --replicas 3`]
>>> judge({"version": "0.9", "highest_feature_level": 10}, {"highest_feature_level": -1}, feature_level=10)
| warning: nodes run different versions: 0.9, 1.0 [update the older ones]
| warning: the feature level is held back at 10 by node 1 [upgrade or remove them, and the level rises to 11]
| not ok: 3 nodes of version 1.0 []
>>> judge({"highest_feature_level": 10}, {"highest_feature_level": 10}, feature_level=10)
| warning: the feature level is held back at 10 by nodes 1, 2 [upgrade or remove them, and the level rises to 11]
>>> def warn(removed, *differences, **more):
...     described = cluster(*differences, **more)
...     return repr(rules.replicas_warning(described.details[removed - 1], described)), placement.removal_warning(described.details[removed - 1], described.details)
>>> warn(1, {}, {"state": "leaving"}, topics_needing_all=some); warn(2, {}, {"state": "joining"}, topics_needing_all=some)
| ("'with 1 node left, 2 topics will have fewer replicas than asked for (t and 1 more). Writes are then acknowledged by the replicas that remain, even below min.insync.replicas'", '')
| ("''", '')
>>> warn(1, topics_needing_all=SomeTopics(total=1)); warn(1, topics_needing_all=some, racks="a")
| ("'with 2 nodes left, 1 topic will have fewer replicas than asked for. Writes are then acknowledged by the replicas that remain, even below min.insync.replicas'", '')
| ("''", '')
>>> warn(1, racks="abc"); warn(1, racks="abb"); warn(1, racks="aab"); warn(1, racks="abcd"); warn(1, racks="ab  "); warn(1, racks=" ab")
| ("''", 'node 1 is the last in rack a. With 2 racks left, losing one can stop the cluster')
| ("''", 'node 1 is the last in rack a. With 1 rack left, losing one can stop the cluster')
| ("''", '')
| ("''", '')
| ("''", '')
| ("''", '')

## Racks
>>> judge(racks="abc"); judge(racks="aaa"); judge(racks="aa ")
| ok: copies and voters are spread over 3 racks: the cluster survives the loss of any one of them (a, b, c) []
| []
| warning: some nodes have a rack, and these have none: 3 [set broker.rack on every node, so that copies are kept apart]
>>> judge({}, {}, {}, {"highest_feature_level": -1, "is_voter": False}, racks="abc ")
| ok: copies and voters are spread over 3 racks: the cluster survives the loss of any one of them (a, b, c) []
>>> judge({"state": "draining"}, racks="abc", single_copy_topic_count=1)
| ok: copies and voters are spread over 3 racks: the cluster survives the loss of any one of them (a, b, c), except for topics with one copy []
>>> judge(racks="abc", lacking_topic_count=1); judge(racks="abc", returning_partitions=1)
| []
| ok: still to move: 1 partition []
>>> judge(racks="abc", crowded_pinned=SomeTopics(total=1)); judge(racks="abc", crowded_rotating=SomeTopics(total=1))
| []
| []
>>> judge(dead, racks="abc"); judge(dead, dead, racks="aabbc"); judge(dead, racks="aabbc")
| problem: node 1 is dead [start it, or first add another node and then remove this one with `walrusmq node remove 1`. If it is running, check its network and the MTU. Other nodes have copies of all its records]
| problem: node 1 is dead [start it, or first add another node and then remove this one with `walrusmq node remove 1`. If it is running, check its network and the MTU. Other nodes have copies of all its records]
| problem: node 2 is dead [start it, or first add another node and then remove this one with `walrusmq node remove 2`. If it is running, check its network and the MTU. Other nodes have copies of all its records]
| warning: rack a is down, with all its 2 nodes [check its power and network. Once it is back, its replicas return by themselves]
| problem: node 1 is dead [start it, or first add another node and then remove this one with `walrusmq node remove 1`. If it is running, check its network and the MTU. Other nodes have copies of all its records]
>>> judge(racks="aabb")
| warning: rack a has 2 of 4 voters: without it, nothing can be written [spread the nodes over three racks or more, with about as many nodes in each]
| warning: rack b has 2 of 4 voters: without it, nothing can be written [spread the nodes over three racks or more, with about as many nodes in each]
>>> judge(racks="aabc", racks_to_grow=["b", "b", "c"])
| warning: rack a has 2 of 4 voters: without it, nothing can be written [add 2 nodes to rack b and 1 node to rack c. The voters then change by themselves]
>>> judge(racks="aabc")
| warning: rack a has 2 of 4 voters: without it, nothing can be written [the voters change by themselves once all nodes are up]
>>> judge({}, {}, {}, learner, racks="abca", most_min_insync=3); judge({}, {}, {}, learner, racks="abca", most_min_insync=2)
| warning: without rack a, topics with min.insync.replicas=3 can't be written [add 1 node outside of it, or lower that setting]
| ok: copies and voters are spread over 3 racks: the cluster survives the loss of any one of them (a, b, c) []
>>> judge(racks="abc", segments_in_one_rack=2, racks_with_all_copies=["a"])
| warning: 2 segments would lose all copies with one rack: a [keep a node of each rack live, and assign partitions to nodes in different racks]
>>> judge(fresh, fresh, fresh, racks="abc", segments_in_one_rack=1)
| warning: 1 segment would lose all copies with one rack [the cluster is spreading them by itself: check again in a minute]

## What stays uneven
>>> judge(misplaced_by_hand=some, crowded_pinned=some, crowded_rotating=some)
| warning: these compacted topics are spread unevenly over the nodes or racks, and stay so, because they were assigned by hand or created before 0.7.0: t and 1 more [let the cluster place them with `walrusmq balance --all`, or pin them: walrus.rotation=off]
| warning: these pinned topics are in fewer racks than they could be: t and 1 more [reassign their partitions, or unpin each, as with `walrusmq topics alter t --config walrus.rotation=on`]
| warning: these topics are in fewer racks than they could be: t and 1 more [they spread with their next segments. To begin those now, run `walrusmq rollover t` for each]
>>> judge(misplaced_by_hand=SomeTopics(names=["t"], total=1), crowded_rotating=some, moving_bytes=1)
| warning: these compacted topics are spread unevenly over the nodes or racks, and stay so, because they were assigned by hand or created before 0.7.0: t [let the cluster place them with `walrusmq balance t`, or pin them: walrus.rotation=off]
| ok: these topics are about to spread over more racks: t and 1 more []
| ok: still to move: 0.1 MiB of sealed segments []
>>> judge(fresh, fresh, fresh | {"state": "draining"}, crowded_rotating=some); judge(fresh, crowded_rotating=some)
| warning: these topics are in fewer racks than they could be: t and 1 more [they spread with their next segments. To begin those now, run `walrusmq rollover t` for each]
| warning: these topics are in fewer racks than they could be: t and 1 more [they spread with their next segments. To begin those now, run `walrusmq rollover t` for each]
>>> uneven = [UnevenShare(pool="ordinary", counts_leaders=True, node_ids=[1, 2, 3], counts=[5, 1000, 1]), UnevenShare(pool="compacted", node_ids=[1, 2], counts=[0, 9])]
>>> judge({"idle_checks": 1}, uneven=uneven)
| warning: the partitions of ordinary topics stay uneven: node 2 leads 1,000, and node 3 leads 1 [a share group keeps the leaders that it reads, and a full disk takes nothing. Otherwise, move some with `walrusmq rollover TOPIC --to ID`]
| warning: the partitions of compacted topics stay uneven: node 2 has 9, and node 1 has 0 [make room on the idle node: no data moves to a disk that would be over 70% full. Also, a share group keeps the leaders that it reads]
>>> judge(*[{"idle_checks": 1}] * 3, uneven=uneven)
| warning: the partitions of compacted topics stay uneven: node 2 has 9, and node 1 has 0 [make room on the idle node: no data moves to a disk that would be over 70% full. Also, a share group keeps the leaders that it reads]
>>> judge(*[{"idle_checks": 1, "calm_checks": 0}] * 3, uneven=uneven, is_balancing_on=False)
| warning: the partitions of ordinary topics stay uneven: node 2 leads 1,000, and node 3 leads 1 [set auto.leader.rebalance.enable=true on all nodes]
| warning: the partitions of compacted topics stay uneven: node 2 has 9, and node 1 has 0 [set auto.leader.rebalance.enable=true on all nodes]
>>> judge(fresh, fresh, fresh, uneven=uneven)
| []
>>> def sized(*sizes_mib, **more):
...     return [{"size_bytes": round(size * 2**20)} | more for size in sizes_mib]
>>> judge(*sized(1008, 600, 500)); judge(*sized(1007.9, 600, 500)); judge(*sized(9, 0, 0), is_balancing_on=False)
| ok: the data is uneven: node 1 holds 1,008 MiB, and node 3 only 500 MiB. Old segments stay until retention deletes them, or a disk is 80% full []
| []
| warning: the data stays uneven: node 1 holds 9 MiB, and node 2 only 0 MiB [set auto.leader.rebalance.enable=true on all nodes, so that data leaves a filling disk]
>>> judge(*sized(9, 0, 0), racks="abc"); judge(*sized(9, 0, 0, calm_checks=0)); judge(*sized(9, 0, 0), lacking_topic_count=1)
| ok: copies and voters are spread over 3 racks: the cluster survives the loss of any one of them (a, b, c) []
| []
| []
>>> judge(*sized(9), {"size_bytes": -1}, {"state": "draining"}); judge(*[{"size_bytes": -1}] * 3)
| []
| []
>>> judge(*sized(9), {"partitions_to_move": 2, "bytes_to_move": 600 << 20}, returning_partitions=1)
| ok: still to move: 3 partitions and 600.0 MiB of sealed segments []
>>> judge({"bytes_to_move": 1 << 20}, moving_bytes=2 << 20)
| ok: still to move: 3.0 MiB of sealed segments []
>>> placement.shares(cluster({"segments_written": 1}, {"segments_written": 3})); placement.shares(cluster({"segments_written": 0}))
| {1: 0.25, 2: 0.75}
| {}
