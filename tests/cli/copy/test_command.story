# `walrusmq copy`: what it reports, and with which exit code. (medium)
>>> start(group_initial_rebalance_delay_ms=0); target = await start_other(group_initial_rebalance_delay_ms=0)
>>> topic("t", 2); send("t", "abc"); send("t", "d", 1); limit("copy.journal.TAKEOVER_S", 1)

## A wrong line is refused before anything is written
$ copy t
! walrusmq copy: name the other cluster with --from or --to (see `walrusmq copy --help`)
= exit 2
$ copy --to 127.0.0.1:19099
! walrusmq copy: name the topics to copy, or add --all (see `walrusmq copy --help`)
= exit 2
$ copy t --all --to 127.0.0.1:19099
! walrusmq copy: --all takes no topics (see `walrusmq copy --help`)
= exit 2
$ copy t -g g --no-groups --to 127.0.0.1:19099
! walrusmq copy: --group and --no-groups contradict each other (see `walrusmq copy --help`)
= exit 2
$ copy t --from a:b:c:d
! walrusmq copy: 'a:b:c:d' isn't an address like localhost:9092 (see `walrusmq copy --help`)
= exit 2
$ copy t --to 127.0.0.1:19099 --to-command-config missing
! walrusmq copy: can't read missing: No such file or directory
= exit 1
$ copy t --to 127.0.0.1:19099 --to-user ada
! walrusmq copy: there is no password for ada: add --to-password-file
= exit 1
$ copy t --to 127.0.0.1:19091
! walrusmq copy: the source and the target are the same cluster, xxxxxxxxxxxxxxxxxxxxxx
= exit 1
$ copy missing --to 127.0.0.1:19099
! walrusmq copy: the source: topic missing: there is no such topic or partition: `walrusmq topics list -b 127.0.0.1:19091` shows them
= exit 1
>>> commit("g", t=[1])
$ copy __consumer_offsets --to 127.0.0.1:19099
! walrusmq copy: __consumer_offsets belongs to its cluster, and can't be copied
= exit 1
>>> target.create_topic("t", partitions=3)
$ copy t --to 127.0.0.1:19099
! walrusmq copy: t has 2 partitions on the source, but 3 on the target: delete it there, and the copy creates it
= exit 1
>>> target.delete_topic("t"); target.create_topic("t", partitions=1)
$ produce t own -b 127.0.0.1:19099
| sent 1 record to t
$ copy t --to 127.0.0.1:19099
! walrusmq copy: t on the target has records that no copy wrote, and they would be mixed with the source's: delete the topic there, or leave it out
= exit 1
>>> lose("ApiVersions", "login", on=other_address)
$ copy t --to 127.0.0.1:19099
! walrusmq copy: the target: ApiVersions failed (login)
= exit 1
>>> topic("_schemas"); target.create_topic("_schemas", partitions=2)
$ copy _schemas --to 127.0.0.1:19099
! walrusmq copy: _schemas has 1 partition on the source, but 2 on the target: delete it there, and the copy creates it. If the target's schema registry is on, use --from-registry and --to-registry instead
= exit 1
>>> target.list_topics()
| _schemas
| t

## Topics keep their settings, as far as the target allows
>>> topic("u", retention_ms=9_000_000, segment_ms=8_000_000, min_insync_replicas=1, message_timestamp_type="LogAppendTime", max_message_bytes=5000)
>>> target.create_topic("u", partitions=1, configs={"segment.ms": "7000000", "max.message.bytes": "5000"}); target.create_topic("t", partitions=1)
>>> alter("DescribeConfigs", {"name": "retention.bytes"}, value="-2000", on=address); alter("DescribeConfigs", {"name": "delete.retention.ms"}, value="5", on=address)
>>> alter("DescribeConfigs", {"name": "segment.bytes"}, value="99999999", on=address); alter("DescribeConfigs", {"name": "message.timestamp.type", "value": "CreateTime"}, value="LogAppendTime", on=other_address, times=2)
$ copy --all --to 127.0.0.1:19099 --json
! u: min.insync.replicas=1 isn't copied, since it is about the source's nodes
! u keeps its own segment.ms=7000000 on the target, instead of 8000000
! u: set message.timestamp.type=LogAppendTime after the switch. Until then, records keep their timestamps
| {"records": {"t": 4, "u": 0}, "groups": [], "groups_left_out": {}, "changed_ends": [], "notes": ["u: min.insync.replicas=1 isn't copied, since it is about the source's nodes", "u keeps its own segment.ms=7000000 on the target, instead of 8000000", "u: set message.timestamp.type=LogAppendTime after the switch. Until then, records keep their timestamps"]}
$ topics describe t u -b 127.0.0.1:19099
| t: 2 partitions, 4 records
| PARTITION  LEADER  REPLICAS  IN SYNC  FIRST  END
| 0          node 1  1         1        0      3
| 1          node 1  1         1        0      1
! cleanup policy: delete (default)
! retention: 7d (default)
| delete.retention.ms=5
| message.timestamp.type=CreateTime
| retention.bytes=-2000
|
| u: 1 partition, 0 records
| PARTITION  LEADER  REPLICAS  IN SYNC  FIRST  END
| 0          node 1  1         1        0      0
! cleanup policy: delete (default)
! retention: 2h30m (set for this topic)
| delete.retention.ms=5
| max.message.bytes=5000
| message.timestamp.type=CreateTime
| retention.bytes=-2000
| retention.ms=9000000
| segment.ms=7000000
>>> topic("v"); alter("Metadata", replica_nodes=[1, 2], on=address); watch("CreateTopics", lambda asked: asked.topics[0].replication_factor)
$ copy v --to 127.0.0.1:19099 -r 1
~ 0 s: CreateTopics 1
! created v with 1 partition
! v has 1 replica on the target, and 2 on the source
| copied 0 records of v, and the offsets of 0 groups
>>> topic("w", segment_ms=8_000_000); refuse("IncrementalAlterConfigs", "TOPIC_AUTHORIZATION_FAILED")
$ copy w --to 127.0.0.1:19099
! created w with 1 partition
! walrusmq copy: the target: changing topic w: TOPIC_AUTHORIZATION_FAILED (the broker's ACLs don't allow this)
= exit 1

## Groups resume at the same records, or are named
>>> _ = await transaction("till", ("t", 0), end="abort"); send("t", "e"); topic("u")
>>> commit("billing", t=[6, 1], u=[0]); commit("mail", t=[1]); commit("other", u=[0]); commit("past", t=[None, 9])
>>> admin.reset_share_group("workers", {("t", 0): 0}); admin.reset_share_group("others", {("u", 0): 0})
$ copy t --to 127.0.0.1:19099 --no-groups
! created t with 2 partitions
! t gets other offsets on the target than it has on the source
! groups are adjusted, but a program that stores its own offsets, as Spark and Flink do in a checkpoint, would skip records. If the target is WalrusMQ, and no client uses the topic there yet, delete it, and copy it with --keep-offsets. If you can't, let that program finish on the source, and start it afresh at the target's end offsets
! the end offsets of t differ on the target (t-0: 6 is now 4)
| copied 5 records of t, and the offsets of 0 groups
$ copy t --to 127.0.0.1:19099 -g billing -g other --json
! t gets other offsets on the target than it has on the source
! groups are adjusted, but a program that stores its own offsets, as Spark and Flink do in a checkpoint, would skip records. If the target is WalrusMQ, and no client uses the topic there yet, delete it, and copy it with --keep-offsets. If you can't, let that program finish on the source, and start it afresh at the target's end offsets
! group other isn't up to date: it has no offsets in these topics on the source
! the end offsets of t differ on the target (t-0: 6 is now 4)
| {"records": {"t": 0}, "groups": ["billing"], "groups_left_out": {"other": "it has no offsets in these topics on the source"}, "changed_ends": [{"topic": "t", "partition": 0, "source": 6, "target": 4}], "notes": ["t gets other offsets on the target than it has on the source", "groups are adjusted, but a program that stores its own offsets, as Spark and Flink do in a checkpoint, would skip records. If the target is WalrusMQ, and no client uses the topic there yet, delete it, and copy it with --keep-offsets. If you can't, let that program finish on the source, and start it afresh at the target's end offsets", "group other isn't up to date: it has no offsets in these topics on the source", "the end offsets of t differ on the target (t-0: 6 is now 4)"]}
= exit 1
>>> target.group_offsets("billing"); target.reset_group("mail", {("t", 0): 2})
| {TopicPartition(topic='t', partition=0): 4, TopicPartition(topic='t', partition=1): 1}
$ copy t --to 127.0.0.1:19099 -g mail --allow-differences
! t gets other offsets on the target than it has on the source
! groups are adjusted, but a program that stores its own offsets, as Spark and Flink do in a checkpoint, would skip records. If the target is WalrusMQ, and no client uses the topic there yet, delete it, and copy it with --keep-offsets. If you can't, let that program finish on the source, and start it afresh at the target's end offsets
! group mail isn't up to date: it is further ahead in t-0 on the target. To move it back, delete it there
! the end offsets of t differ on the target (t-0: 6 is now 4)
| copied 0 records of t, and the offsets of 0 groups
$ copy t --to 127.0.0.1:19099 -g past
! t gets other offsets on the target than it has on the source
! groups are adjusted, but a program that stores its own offsets, as Spark and Flink do in a checkpoint, would skip records. If the target is WalrusMQ, and no client uses the topic there yet, delete it, and copy it with --keep-offsets. If you can't, let that program finish on the source, and start it afresh at the target's end offsets
! group past isn't up to date: it is past the committed records of t-1 on the source, so it may read some again
! the end offsets of t differ on the target (t-0: 6 is now 4)
| copied 0 records of t, and the offsets of 0 groups
= exit 1
>>> target.delete_group("mail"); admin.delete_group("past"); refuse("OffsetFetch", "GROUP_AUTHORIZATION_FAILED", {"group_id": "billing"}, on=address)
>>> refuse("DescribeShareGroupOffsets", "GROUP_AUTHORIZATION_FAILED", {"group_id": "workers"})
$ copy t --to 127.0.0.1:19099
! t gets other offsets on the target than it has on the source
! groups are adjusted, but a program that stores its own offsets, as Spark and Flink do in a checkpoint, would skip records. If the target is WalrusMQ, and no client uses the topic there yet, delete it, and copy it with --keep-offsets. If you can't, let that program finish on the source, and start it afresh at the target's end offsets
! share group workers isn't copied, and can't be read: the source: the offsets of share group workers: GROUP_AUTHORIZATION_FAILED (the broker's ACLs don't allow this)
! group billing isn't up to date: the source: the offsets of group billing: GROUP_AUTHORIZATION_FAILED (the broker's ACLs don't allow this)
! the end offsets of t differ on the target (t-0: 6 is now 4)
| copied 0 records of t, and the offsets of 1 group
= exit 1
>>> refuse("OffsetFetch", "GROUP_ID_NOT_FOUND", {"group_id": "billing"}, on=address); refuse("DescribeShareGroupOffsets", "GROUP_ID_NOT_FOUND")
$ copy t --to 127.0.0.1:19099
! t gets other offsets on the target than it has on the source
! groups are adjusted, but a program that stores its own offsets, as Spark and Flink do in a checkpoint, would skip records. If the target is WalrusMQ, and no client uses the topic there yet, delete it, and copy it with --keep-offsets. If you can't, let that program finish on the source, and start it afresh at the target's end offsets
! the end offsets of t differ on the target (t-0: 6 is now 4)
| copied 0 records of t, and the offsets of 1 group
>>> refuse("OffsetFetch", "INVALID_REQUEST", on=address)
$ copy t --to 127.0.0.1:19099 -g mail
! t gets other offsets on the target than it has on the source
! groups are adjusted, but a program that stores its own offsets, as Spark and Flink do in a checkpoint, would skip records. If the target is WalrusMQ, and no client uses the topic there yet, delete it, and copy it with --keep-offsets. If you can't, let that program finish on the source, and start it afresh at the target's end offsets
! walrusmq copy: the source: the offsets of group mail: INVALID_REQUEST
= exit 1
>>> commit("mail", t=[2]); refuse("OffsetCommit", "UNKNOWN_MEMBER_ID")
$ copy t --to 127.0.0.1:19099 -g mail
! t gets other offsets on the target than it has on the source
! groups are adjusted, but a program that stores its own offsets, as Spark and Flink do in a checkpoint, would skip records. If the target is WalrusMQ, and no client uses the topic there yet, delete it, and copy it with --keep-offsets. If you can't, let that program finish on the source, and start it afresh at the target's end offsets
! group mail isn't up to date: it has active members on the target
! the end offsets of t differ on the target (t-0: 6 is now 4)
| copied 0 records of t, and the offsets of 0 groups
= exit 1
>>> commit("mail", t=[3]); refuse("OffsetCommit", "GROUP_AUTHORIZATION_FAILED")
$ copy t --to 127.0.0.1:19099 -g mail
! t gets other offsets on the target than it has on the source
! groups are adjusted, but a program that stores its own offsets, as Spark and Flink do in a checkpoint, would skip records. If the target is WalrusMQ, and no client uses the topic there yet, delete it, and copy it with --keep-offsets. If you can't, let that program finish on the source, and start it afresh at the target's end offsets
! group mail isn't up to date: the target: committing for group mail in t-0: GROUP_AUTHORIZATION_FAILED (the broker's ACLs don't allow this)
! the end offsets of t differ on the target (t-0: 6 is now 4)
| copied 0 records of t, and the offsets of 0 groups
= exit 1
>>> before("OffsetFetch", lambda: commit("mail", t=[6]), on=address, after=1)
$ copy t --to 127.0.0.1:19099 -g mail
! t gets other offsets on the target than it has on the source
! groups are adjusted, but a program that stores its own offsets, as Spark and Flink do in a checkpoint, would skip records. If the target is WalrusMQ, and no client uses the topic there yet, delete it, and copy it with --keep-offsets. If you can't, let that program finish on the source, and start it afresh at the target's end offsets
! group mail isn't up to date: it has just committed on the source. Run this again
! the end offsets of t differ on the target (t-0: 6 is now 4)
| copied 0 records of t, and the offsets of 0 groups
= exit 1
>>> admin.delete_group("workers"); _ = await member("mail", "t", group_protocol="classic"); _ = await member("other", "u")
$ copy t --to 127.0.0.1:19099
! t gets other offsets on the target than it has on the source
! groups are adjusted, but a program that stores its own offsets, as Spark and Flink do in a checkpoint, would skip records. If the target is WalrusMQ, and no client uses the topic there yet, delete it, and copy it with --keep-offsets. If you can't, let that program finish on the source, and start it afresh at the target's end offsets
! group mail isn't up to date: it still has members on the source. Stop them, and run this again
! the end offsets of t differ on the target (t-0: 6 is now 4)
| copied 0 records of t, and the offsets of 1 group
= exit 1
>>> alter("DescribeGroups", member_assignment=b"")
$ copy t --to 127.0.0.1:19099
! t gets other offsets on the target than it has on the source
! groups are adjusted, but a program that stores its own offsets, as Spark and Flink do in a checkpoint, would skip records. If the target is WalrusMQ, and no client uses the topic there yet, delete it, and copy it with --keep-offsets. If you can't, let that program finish on the source, and start it afresh at the target's end offsets
! group mail isn't up to date: it still has members on the source. Stop them, and run this again
! the end offsets of t differ on the target (t-0: 6 is now 4)
| copied 0 records of t, and the offsets of 1 group
= exit 1

## What the target lacks at the end is a difference
>>> till = await transaction("till", ("t", 1))
$ copy t --to 127.0.0.1:19099
! created t with 2 partitions
! an open transaction holds back the rest of t-1, from offset 1
| copied 4 records of t, and the offsets of 0 groups
= exit 1
>>> till.commit_transaction(); before("ListGroups", lambda: send("t", "x", 1), on=address); watch("Produce", lambda asked: asked.topic_data[0].name, when=lambda asked: asked.topic_data[0].name == "t")
$ copy t --to 127.0.0.1:19099
~ 0 s: Produce t
! t gets other offsets on the target than it has on the source
! groups are adjusted, but a program that stores its own offsets, as Spark and Flink do in a checkpoint, would skip records. If the target is WalrusMQ, and no client uses the topic there yet, delete it, and copy it with --keep-offsets. If you can't, let that program finish on the source, and start it afresh at the target's end offsets
~ 0 s: Produce t
! t is still being written on the source: run this again for the rest
! the end offsets of t differ on the target (t-1: 4 is now 3)
| copied 2 records of t, and the offsets of 0 groups
= exit 1
>>> target.alter_configs("t", {"retention.ms": "9000000"})
$ copy t --to 127.0.0.1:19099
! t gets other offsets on the target than it has on the source
! groups are adjusted, but a program that stores its own offsets, as Spark and Flink do in a checkpoint, would skip records. If the target is WalrusMQ, and no client uses the topic there yet, delete it, and copy it with --keep-offsets. If you can't, let that program finish on the source, and start it afresh at the target's end offsets
! t deletes records sooner on the target: check its retention and its policy
! the end offsets of t differ on the target (t-1: 6 is now 5)
| copied 2 records of t, and the offsets of 0 groups
>>> target.alter_configs("t", {"retention.ms": "-1", "retention.bytes": "90000"})
$ copy t --to 127.0.0.1:19099
! t gets other offsets on the target than it has on the source
! groups are adjusted, but a program that stores its own offsets, as Spark and Flink do in a checkpoint, would skip records. If the target is WalrusMQ, and no client uses the topic there yet, delete it, and copy it with --keep-offsets. If you can't, let that program finish on the source, and start it afresh at the target's end offsets
! t deletes records sooner on the target: check its retention and its policy
! the end offsets of t differ on the target (t-1: 6 is now 5)
| copied 0 records of t, and the offsets of 0 groups
>>> target.alter_configs("t", {"retention.bytes": "-1", "cleanup.policy": "compact"})
$ copy t --to 127.0.0.1:19099
! t gets other offsets on the target than it has on the source
! groups are adjusted, but a program that stores its own offsets, as Spark and Flink do in a checkpoint, would skip records. If the target is WalrusMQ, and no client uses the topic there yet, delete it, and copy it with --keep-offsets. If you can't, let that program finish on the source, and start it afresh at the target's end offsets
! t is compacted only on the target, so it loses records there: delete the topic on the target to copy it again
! the end offsets of t differ on the target (t-1: 6 is now 5)
| copied 0 records of t, and the offsets of 0 groups
= exit 1
>>> target.alter_configs("t", {"cleanup.policy": "delete"})
$ topics purge t -y -b 127.0.0.1:19099
| purged 8 records from t
$ copy t --to 127.0.0.1:19099 --json
! t gets other offsets on the target than it has on the source
! groups are adjusted, but a program that stores its own offsets, as Spark and Flink do in a checkpoint, would skip records. If the target is WalrusMQ, and no client uses the topic there yet, delete it, and copy it with --keep-offsets. If you can't, let that program finish on the source, and start it afresh at the target's end offsets
! t-0 on the target has deleted records that the source still has: check its retention, and delete the topic on the target to copy it again
! t-1 on the target has deleted records that the source still has: check its retention, and delete the topic on the target to copy it again
! the end offsets of t differ on the target (t-1: 6 is now 5)
| {"records": {"t": 0}, "groups": [], "groups_left_out": {}, "changed_ends": [{"topic": "t", "partition": 1, "source": 6, "target": 5}], "notes": ["t gets other offsets on the target than it has on the source", "groups are adjusted, but a program that stores its own offsets, as Spark and Flink do in a checkpoint, would skip records. If the target is WalrusMQ, and no client uses the topic there yet, delete it, and copy it with --keep-offsets. If you can't, let that program finish on the source, and start it afresh at the target's end offsets", "t-0 on the target has deleted records that the source still has: check its retention, and delete the topic on the target to copy it again", "t-1 on the target has deleted records that the source still has: check its retention, and delete the topic on the target to copy it again", "the end offsets of t differ on the target (t-1: 6 is now 5)"]}
= exit 1
>>> admin.alter_configs("t", {"retention.bytes": "90000"}); target.alter_configs("t", {"retention.bytes": "90000"})
$ copy t --to 127.0.0.1:19099
! t gets other offsets on the target than it has on the source
! groups are adjusted, but a program that stores its own offsets, as Spark and Flink do in a checkpoint, would skip records. If the target is WalrusMQ, and no client uses the topic there yet, delete it, and copy it with --keep-offsets. If you can't, let that program finish on the source, and start it afresh at the target's end offsets
! the end offsets of t differ on the target (t-1: 6 is now 5)
| copied 0 records of t, and the offsets of 0 groups
>>> alter("ListOffsets", {"partition_index": 0}, offset=2, on=address)
$ copy t --to 127.0.0.1:19099
! t gets other offsets on the target than it has on the source
! groups are adjusted, but a program that stores its own offsets, as Spark and Flink do in a checkpoint, would skip records. If the target is WalrusMQ, and no client uses the topic there yet, delete it, and copy it with --keep-offsets. If you can't, let that program finish on the source, and start it afresh at the target's end offsets
! walrusmq copy: t-0 on the source has lost the records from offset 2 on: delete the topic on the target to copy it again
= exit 1
$ produce t foreign -p 0 -b 127.0.0.1:19099
| sent 1 record to t
$ copy t --to 127.0.0.1:19099
! walrusmq copy: t-0 on the target has records that this copy didn't write, from offset 3 on: stop its producers, and delete the topic on the target to copy it again
= exit 1
>>> admin.delete_topic("t"); topic("t", 2)
$ copy t --to 127.0.0.1:19099
! walrusmq copy: t on the target was copied from another cluster, or from an earlier topic of that name: delete the topic on the target to copy it again
= exit 1

## Following outlasts an outage, and ends with the rest
>>> commit("g", t=[1]); later(1.2, lambda: send("t", "e")); later(2.2, lambda: topic("u")); later(4, lambda: admin.delete_topic("u")); later(6, lambda: commit("g", t=[2]))
>>> interrupt(10.2); watch("OffsetCommit"); watch("ListGroups", on=address); watch("Produce", lambda asked: (asked.acks, asked.timeout_ms), when=lambda asked: asked.topic_data[0].name == "t")
$ copy --all --to 127.0.0.1:19099 -f
! created t with 2 partitions
~ 0 s: Produce (-1, 10000)
~ 0 s: Produce (-1, 10000)
~ 0 s: ListGroups
~ 0 s: OffsetCommit
! caught up: copied 4 records of t, and the offsets of 1 group. Ctrl-C copies the rest, and stops
~ 1 s: Produce (-1, 10000)
! created u with 1 partition
~ 2 s: ListGroups
! u was deleted on the source, and stays on the target
~ 4 s: ListGroups
~ 7 s: ListGroups
~ 7 s: OffsetCommit
! caught up: copied 5 records of t, and the offsets of 1 group. Ctrl-C copies the rest, and stops
~ 10 s: ListGroups
! copying the rest. Ctrl-C again stops at once
~ 10 s: ListGroups
~ 10 s: ListGroups
~ 10 s: ListGroups
| copied 5 records of t, and the offsets of 1 group
= after 10 s
>>> limit("copy.sides.TIMEOUT_MS", 300); lose("OffsetFetch", on=address, when=lambda _: time.step_s < 2); interrupt(3.2); show_bar()
$ copy t --to 127.0.0.1:19099 -f
! the source: OffsetFetch failed (lost). Trying again
! the source: OffsetFetch failed (lost). Trying again
! the source: OffsetFetch failed (lost). Trying again
! caught up: copied 0 records of t, and the offsets of 1 group. Ctrl-C copies the rest, and stops
! copying the rest. Ctrl-C again stops at once
| copied 0 records of t, and the offsets of 1 group
= after 3 s
>>> later(2, lambda: admin.delete_topic("t")); later(2.1, lambda: topic("t"))
$ copy --all --to 127.0.0.1:19099 -f
! caught up: copied 0 records of t, and the offsets of 1 group. Ctrl-C copies the rest, and stops
! t was deleted on the source, and stays on the target
! walrusmq copy: t has 1 partition on the source, but 2 on the target: delete it there, and the copy creates it
= exit 1 after 2 s
>>> topic("v"); later(1.2, lambda: target.delete_topic("v"))
$ copy v --to 127.0.0.1:19099 -f
! created v with 1 partition
! caught up: copied 0 records of v, and the offsets of 0 groups. Ctrl-C copies the rest, and stops
! the target: finding an offset of v-0: there is no such topic or partition: `walrusmq topics list -b 127.0.0.1:19099` shows them. Trying again
! walrusmq copy: v was deleted on the target during the copy
= exit 1 after 2 s
>>> topic("w"); interrupt(1.2); interrupt(2.5); before("ListOffsets", lambda: sleep(9), when=lambda _: time.step_s >= 1)
$ copy w --to 127.0.0.1:19099 -f
! created w with 1 partition
! caught up: copied 0 records of w, and the offsets of 0 groups. Ctrl-C copies the rest, and stops
! copying the rest. Ctrl-C again stops at once
! interrupted after 0 records. Run it again to go on
= exit 130 after 2 s

## Offsets are kept, if the target can do that
>>> topic("old", retention_ms=9_000_000); send("old", "ab", ago_s=100); send("old", "c", ago_s=50); send("old", "d")
$ topics purge old --older-than 1m -y
| purged 2 records from old
>>> alter("DescribeCluster", details=[])
$ copy old --to 127.0.0.1:19099 --keep-offsets
! walrusmq copy: only WalrusMQ can keep offsets, and the target is another broker, such as Kafka: leave out --keep-offsets, and the records get new offsets
= exit 1
>>> lose("DescribeCluster", "version")
$ copy old --to 127.0.0.1:19099 --keep-offsets
! walrusmq copy: only WalrusMQ can keep offsets, and the target is another broker, such as Kafka: leave out --keep-offsets, and the records get new offsets
= exit 1
>>> alter("DescribeCluster", version="0.12.99")
$ copy old --to 127.0.0.1:19099 --keep-offsets
! walrusmq copy: node 1 of the target has 0.12.99, which can't keep offsets: upgrade all nodes to 0.13 or later
= exit 1
>>> refuse("DescribeCluster", "CLUSTER_AUTHORIZATION_FAILED")
$ copy old --to 127.0.0.1:19099 --keep-offsets
! walrusmq copy: --keep-offsets checks the target's nodes: give your user the right Describe on that cluster
= exit 1
>>> refuse("DescribeCluster", "INVALID_REQUEST")
$ copy old --to 127.0.0.1:19099 --keep-offsets
! walrusmq copy: the target: describing the cluster: INVALID_REQUEST
= exit 1
>>> limit("copy.requirements.MAX_GAP", 1)
$ copy old --to 127.0.0.1:19099 --keep-offsets
! walrusmq copy: old-0 on the source jumps from offset 0 to 2, as after a restore, and the target can skip at most 1 offsets: leave out --keep-offsets, and the records get new offsets
= exit 1
>>> limit("copy.requirements.MAX_GAP", 2); alter("DescribeTopicPartitions", gap_firsts=[0], gap_ends=[5])
$ copy old --to 127.0.0.1:19099 --keep-offsets
! walrusmq copy: old-0 on the source jumps from offset 2 to 5, as after a restore, and the target can skip at most 2 offsets: leave out --keep-offsets, and the records get new offsets
= exit 1
>>> target.create_topic("old", partitions=1)
$ produce old x y z -b 127.0.0.1:19099
| sent 3 records to old
$ topics purge old -y -b 127.0.0.1:19099
| purged 3 records from old
$ copy old --to 127.0.0.1:19099 --keep-offsets
! walrusmq copy: old-0 on the target has had other records up to offset 2, and begins at 2 on the source: delete the topic on the target
= exit 1
>>> target.delete_topic("old"); alter("DescribeCluster", version="0.13"); show_bar()
$ copy old --to 127.0.0.1:19099 --keep-offsets
! created old with 1 partition
| copied 2 records of old, and the offsets of 0 groups
$ copy old --to 127.0.0.1:19099
! walrusmq copy: old on the target was copied with --keep-offsets: add that option, or delete the topic on the target to copy it again
= exit 1
$ topics purge old --older-than 10s -y
~ bar: reading the timestamps of old-0: 0 (0 of None)
~ no bar
| purged 1 record from old
>>> target.alter_configs("old", {"walrus.deletion.protection": "true"})
$ copy old --to 127.0.0.1:19099 --keep-offsets
! old keeps records on the target that the source has deleted, since it is protected
| copied 0 records of old, and the offsets of 0 groups
>>> target.alter_configs("old", {"walrus.deletion.protection": "false", "retention.ms": "9000001"})
$ copy old --to 127.0.0.1:19099 --keep-offsets
! old keeps records on the target that the source has deleted, since its retention is longer there
| copied 0 records of old, and the offsets of 0 groups
>>> target.alter_configs("old", {"retention.ms": "9000000"})
$ copy old --to 127.0.0.1:19099 --keep-offsets
! old: the source has deleted its oldest records, so they are deleted on the target too
| copied 0 records of old, and the offsets of 0 groups
$ consume old --format '{offset} {value}' -b 127.0.0.1:19099
| 3 d
$ copy t --to 127.0.0.1:19099
! created t with 2 partitions
| copied 4 records of t, and the offsets of 0 groups
$ copy t --to 127.0.0.1:19099 --keep-offsets
! walrusmq copy: t on the target was copied without --keep-offsets: leave out that option, or delete the topic on the target to copy it again
= exit 1
