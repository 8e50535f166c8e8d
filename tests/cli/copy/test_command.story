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
$ copy t --check --promote --to 127.0.0.1:19099
! walrusmq copy: --check and --promote contradict each other (see `walrusmq copy --help`)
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
! walrusmq copy: the source has no topic missing
= exit 1
$ copy 'shop.*' --to 127.0.0.1:19099
! walrusmq copy: no topic of the source matches shop.*
= exit 1
$ copy t --to 127.0.0.1:19099 --from-registry http://127.0.0.1:19090
! walrusmq copy: the target names no schema registry: add --to-registry (see `walrusmq copy --help`)
= exit 2
>>> commit("g", t=[1])
$ copy __consumer_offsets --to 127.0.0.1:19099
! walrusmq copy: __consumer_offsets belongs to its cluster, and can't be copied
= exit 1
>>> target.create_topic("t", partitions=3)
$ copy t --to 127.0.0.1:19099
! walrusmq copy: t has 2 partitions on the source, but 3 on the target, so keys would go to other partitions there
= exit 1
>>> target.delete_topic("t"); target.create_topic("t", partitions=1)
$ produce t own -b 127.0.0.1:19099
| sent 1 record to t
$ copy t --to 127.0.0.1:19099
! walrusmq copy: t on the target has records that no copy wrote, and they would be mixed with the source's. Leave it out with --exclude. Deleting it there would lose those records
= exit 1
>>> lose("ApiVersions", "login", on=other_address)
$ copy t --to 127.0.0.1:19099
! walrusmq copy: the target: ApiVersions failed (login)
= exit 1
>>> target.list_topics()
| t

## Patterns choose topics, and leave a provider's own alone
>>> topic("shop.a"); topic("shop.b"); topic("__canary")
$ copy 'shop.*' --exclude '*.b' --to 127.0.0.1:19099
! created shop.a with 1 partition
| copied 0 records of shop.a, and the offsets of 0 groups
$ copy --all --exclude t --to 127.0.0.1:19099
! created shop.b with 1 partition
| copied 0 records of 2 topics, and the offsets of 0 groups
>>> target.list_topics()
| _walrusmq_copy
| shop.a
| shop.b

## Topics keep their settings, and each run names those that they don't
>>> topic("u", retention_ms=9_000_000, segment_ms=8_000_000, min_insync_replicas=2, message_timestamp_type="LogAppendTime")
>>> target.create_topic("u", partitions=1, configs={"segment.ms": "7000000"})
$ copy u --to 127.0.0.1:19099 --json
! u: min.insync.replicas=2 isn't copied, since it is about the source's nodes
! u has segment.ms=8000000 on the source, and 7000000 on the target
| {"records": {"u": 0}, "groups": [], "groups_moved": [], "groups_left_out": {}, "promoted": [], "changed_ends": [], "differences": [], "notes": ["u: min.insync.replicas=2 isn't copied, since it is about the source's nodes", "u has segment.ms=8000000 on the source, and 7000000 on the target"]}
$ topics describe u -b 127.0.0.1:19099
| u: 1 partition, 0 records
| PARTITION  LEADER  REPLICAS  IN SYNC  FIRST  END
| 0          node 1  1         1        0      0
! cleanup policy: delete (default)
! retention: 2h30m (set for this topic)
| message.timestamp.type=LogAppendTime
| retention.ms=9000000
| segment.ms=7000000
>>> target.alter_configs("u", {"retention.ms": "8000000"})
$ copy u --to 127.0.0.1:19099
! u: min.insync.replicas=2 isn't copied, since it is about the source's nodes
! u has retention.ms=9000000 on the source, and 8000000 on the target
! u has segment.ms=8000000 on the source, and 7000000 on the target
! u deletes records sooner on the target: give it retention.ms=9000000 there
| copied 0 records of u, and the offsets of 0 groups
= exit 1
>>> target.alter_configs("u", {"retention.ms": "-1", "cleanup.policy": "compact"})
$ copy u --to 127.0.0.1:19099
! u has cleanup.policy=delete on the source, and compact on the target
! u: min.insync.replicas=2 isn't copied, since it is about the source's nodes
! u has retention.ms=9000000 on the source, and -1 on the target
! u has segment.ms=8000000 on the source, and 7000000 on the target
! u deletes records sooner on the target: give it cleanup.policy=delete there
| copied 0 records of u, and the offsets of 0 groups
= exit 1
>>> topic("v"); alter("Metadata", replica_nodes=[1, 2], on=address)
$ copy v --to 127.0.0.1:19099 -r 1
! created v with 1 partition
! v has 1 replica on the target, and 2 on the source
| copied 0 records of v, and the offsets of 0 groups
>>> topic("w", segment_ms=8_000_000); refuse("IncrementalAlterConfigs", "TOPIC_AUTHORIZATION_FAILED")
$ copy w --to 127.0.0.1:19099
! created w with 1 partition
! the target: changing topic w: TOPIC_AUTHORIZATION_FAILED (the broker's ACLs don't allow this)
| copied 0 records of w, and the offsets of 0 groups
= exit 1

## Groups resume at the same records, or are named
>>> _ = await transaction("till", ("t", 0), end="abort"); send("t", "e"); topic("u")
>>> commit("billing", t=[6, 1], u=[0]); commit("mail", t=[1]); commit("other", u=[0]); commit("past", t=[None, 9])
$ copy t --to 127.0.0.1:19099 --no-groups --renumber
! created t with 2 partitions
! the end offsets of t differ on the target (t-0: 6 is now 4)
| copied 5 records of t, and the offsets of 0 groups
$ copy t --to 127.0.0.1:19099 -g billing -g other --json
! group other isn't up to date: it has no offsets in these topics on the source
! the end offsets of t differ on the target (t-0: 6 is now 4)
| {"records": {"t": 0}, "groups": ["billing"], "groups_moved": [], "groups_left_out": {"other": "it has no offsets in these topics on the source"}, "promoted": [], "changed_ends": [{"topic": "t", "partition": 0, "source": 6, "target": 4}], "differences": ["group other isn't up to date: it has no offsets in these topics on the source"], "notes": ["group other isn't up to date: it has no offsets in these topics on the source", "the end offsets of t differ on the target (t-0: 6 is now 4)"]}
= exit 1
>>> target.group_offsets("billing")
| {TopicPartition(topic='t', partition=0): 4, TopicPartition(topic='t', partition=1): 1}
$ copy t --to 127.0.0.1:19099 -g past
! group past isn't up to date: it is past the copied records of t-1, so it may read some again
! the end offsets of t differ on the target (t-0: 6 is now 4)
| copied 0 records of t, and the offsets of 0 groups
= exit 1
>>> admin.delete_group("past"); refuse("OffsetFetch", "GROUP_AUTHORIZATION_FAILED", {"group_id": "billing"}, on=address)
$ copy t --to 127.0.0.1:19099
! group billing isn't up to date: the source: the offsets of group billing: GROUP_AUTHORIZATION_FAILED (the broker's ACLs don't allow this)
! the end offsets of t differ on the target (t-0: 6 is now 4)
| copied 0 records of t, and the offsets of 1 group
= exit 1
>>> before("OffsetFetch", lambda: commit("mail", t=[6]), on=address, after=1)
$ copy t --to 127.0.0.1:19099 -g mail
! group mail isn't up to date: its latest offsets aren't on the target yet
! the end offsets of t differ on the target (t-0: 6 is now 4)
| copied 0 records of t, and the offsets of 0 groups
= exit 1
$ copy t --to 127.0.0.1:19099 -g mail
! the end offsets of t differ on the target (t-0: 6 is now 4)
| copied 0 records of t, and the offsets of 1 group
>>> target.reset_group("mail", {("t", 0): 1})
$ copy t --to 127.0.0.1:19099 -g mail
! group mail has its own offsets on the target, behind those on the source. To replace them, delete the group there
! the end offsets of t differ on the target (t-0: 6 is now 4)
| copied 0 records of t, and the offsets of 0 groups
>>> _ = await member("billing", "t", group_protocol="classic"); _ = await member("other", "u")
$ copy t --to 127.0.0.1:19099
! group mail has its own offsets on the target, behind those on the source. To replace them, delete the group there
! group billing isn't up to date: it still has members on the source. Stop them, and run this again
! the end offsets of t differ on the target (t-0: 6 is now 4)
| copied 0 records of t, and the offsets of 0 groups
= exit 1
>>> alter("ListGroups", {"group_id": "billing"}, group_type="streams", on=address); refuse("DescribeGroups", "GROUP_ID_NOT_FOUND")
$ copy t --to 127.0.0.1:19099 -g billing
! group billing needs group.protocol=classic on the target, which has no streams groups
! group billing isn't up to date: it still has members on the source. Stop them, and run this again
! the end offsets of t differ on the target (t-0: 6 is now 4)
| copied 0 records of t, and the offsets of 0 groups
= exit 1

## The check shows what stands in the way
>>> commit("billing", t=[1, 1])
$ copy t --to 127.0.0.1:19099 --check
| TOPIC  STATE       LAG  OPEN TRANSACTIONS  WRITERS ON THE SOURCE
| t      not copied  4    -                  -
|
| GROUP    STATE   LAG  READERS ON THE SOURCE
| billing  behind  0    -
|
| note: shop at 127.0.0.1 has lately written to t, and is still connected to the source
| difference: t isn't copied yet
| difference: group billing isn't up to date: t-0 isn't copied yet
| don't switch yet: 2 differences
= exit 1 after 2 s
$ copy t --to 127.0.0.1:19099
! created t with 2 partitions
| copied 4 records of t, and the offsets of 1 group
$ copy t --to 127.0.0.1:19099 --verify
| TOPIC  STATE   LAG  OPEN TRANSACTIONS  WRITERS ON THE SOURCE
| t      copied  0    -                  -
|
| GROUP    STATE     LAG  READERS ON THE SOURCE
| billing  can move  0    -
|
| note: shop at 127.0.0.1 has lately written to t, and is still connected to the source
| you can switch now
= after 2 s
>>> _ = await member("billing", "t", client_id="biller"); till = await transaction("till", ("t", 1)); later(1, lambda: send("t", "e"))
$ copy t --to 127.0.0.1:19099 --check
| TOPIC  STATE   LAG  OPEN TRANSACTIONS  WRITERS ON THE SOURCE
| t      copied  2    till               shop at 127.0.0.1, till at 127.0.0.1
|
| GROUP    STATE          LAG  READERS ON THE SOURCE
| billing  on the source  0    biller at 127.0.0.1
|
| difference: t is still being written on the source, by shop at 127.0.0.1, till at 127.0.0.1: stop that, and run this again
| difference: an open transaction holds back the rest of t-1, from offset 1
| difference: group billing isn't up to date: it still has members on the source. Stop them, and run this again
| don't switch yet: 3 differences
= exit 1 after 2 s
$ copy t --to 127.0.0.1:19099 --check --json
| {"is_ready": false, "topics": [{"topic": "t", "state": "copied", "lag": 2, "open_transactions": ["till"], "writers": [], "keeps_older_records": false, "differences": ["t lacks 2 offsets on the target", "an open transaction holds back the rest of t-1, from offset 1"]}], "groups": [{"group": "billing", "has_moved": false, "lag": 0, "readers": ["biller at 127.0.0.1"], "differences": ["it still has members on the source. Stop them, and run this again"]}], "differences": ["t lacks 2 offsets on the target", "an open transaction holds back the rest of t-1, from offset 1", "group billing isn't up to date: it still has members on the source. Stop them, and run this again"], "notes": ["shop at 127.0.0.1, till at 127.0.0.1 has lately written to t, and is still connected to the source"]}
= exit 1 after 2 s
$ copy --to 127.0.0.1:19099 --check -g billing
| GROUP    STATE          LAG  READERS ON THE SOURCE
| billing  on the source  0    biller at 127.0.0.1
|
| difference: group billing isn't up to date: it still has members on the source. Stop them, and run this again
| don't switch yet: 1 difference
= exit 1

## No advice deletes what only the target has
$ copy t --to 127.0.0.1:19099
! created t with 2 partitions
| copied 4 records of t, and the offsets of 0 groups
>>> alter("ListOffsets", {"partition_index": 0}, offset=2, on=address)
$ copy t --to 127.0.0.1:19099
! t-0 on the source has lost the records from offset 2 on. The target may have the only copy of some records, which --verify finds out. --exclude leaves the topic out, and --failover promotes it as it is
| copied 0 records of t, and the offsets of 0 groups
= exit 1
$ copy t --to 127.0.0.1:19099 --verify
| TOPIC  STATE     LAG  OPEN TRANSACTIONS  WRITERS ON THE SOURCE
| t      diverged  0    -                  -
|
| note: the source has all records of t, so you may delete it on the target, and copy it again
| note: shop at 127.0.0.1 has lately written to t, and is still connected to the source
| difference: t-0 on the source has lost the records from offset 2 on. The target may have the only copy of some records. --exclude leaves the topic out, and --failover promotes it as it is
| don't switch yet: 1 difference
= exit 1 after 2 s
>>> target.delete_topic("t")
$ copy t --to 127.0.0.1:19099
! created t with 2 partitions
| copied 4 records of t, and the offsets of 0 groups
>>> send("t", "e")
$ produce t own -p 0 -b 127.0.0.1:19099
| sent 1 record to t
$ copy t --to 127.0.0.1:19099
! t has 1 record on the source from after the switch: stop its producers there, and add --append-late to append them on the target
! t-0 on the target has records that this copy didn't write, from offset 3 on, so its copy has ended. If its producers have switched, confirm that with --promote
| copied 0 records of t, and the offsets of 0 groups
= exit 1
$ copy t --to 127.0.0.1:19099 --append-late
| copied 1 record of t, and the offsets of 0 groups
$ consume t -p 0 -b 127.0.0.1:19099
| a
| b
| c
| own
| e
>>> admin.delete_topic("t"); topic("t", 2)
$ copy t --to 127.0.0.1:19099
! t on the target was copied from another cluster, or from an earlier topic of that name. The target may have the only copy of some records, which --verify finds out. --exclude leaves the topic out
| copied 0 records of t, and the offsets of 0 groups
= exit 1

## Following prints each change once, outlasts an outage, and ends with the promotion
>>> commit("g", t=[1]); later(1.2, lambda: send("t", "e")); later(2.2, lambda: topic("u")); later(4, lambda: admin.delete_topic("u")); later(6, lambda: commit("g", t=[2]))
>>> interrupt(60.2)
% copy --all --to 127.0.0.1:19099 -f
< y
! created t with 2 partitions
! caught up: copied 4 records of t, and the offsets of 1 group. Ctrl-C stops, and --promote opens a topic for producers
! created u with 1 partition
! u was deleted on the source, and stays on the target. --failover opens it for producers
! Copy the rest, and promote 1 topic? [y/N]: y
! copying the rest. Ctrl-C again stops at once
! u is a mirror of a topic that the source doesn't have: --failover opens it for producers
! not all topics were promoted
| copied 5 records of t, and the offsets of 1 group. Promoted t
= exit 1 after 60 s
$ copy u --to 127.0.0.1:19099 --promote
! walrusmq copy: u is a mirror of a topic that the source doesn't have: --failover opens it for producers
= exit 1
$ copy u --to 127.0.0.1:19099 --failover
! u was last fed from 127.0.0.1:19091 at 2026-01-31 12:00:02 UTC. It then lacked 0 offsets, and it may lack whatever was written to the source since
! groups may read some records again. If the source returns with its topics, --append-late brings the rest
! walrusmq copy: can't ask you to confirm, since the input isn't a terminal: add --yes
= exit 1
$ copy u --to 127.0.0.1:19099 --failover --yes
! u was last fed from 127.0.0.1:19091 at 2026-01-31 12:00:02 UTC. It then lacked 0 offsets, and it may lack whatever was written to the source since
! groups may read some records again. If the source returns with its topics, --append-late brings the rest
| promoted u
>>> topic("v"); send("v", "a"); limit("copy.sides.TIMEOUT_MS", 300); lose("Fetch", on=address, when=lambda _: time.step_s < 5); interrupt(20.2)
$ copy v --to 127.0.0.1:19099 -f
! created v with 1 partition
! v waits: the source: Fetch failed (lost)
! caught up: copied 1 record of v, and the offsets of 0 groups. Ctrl-C stops, and --promote opens a topic for producers
! interrupted after 1 record. Run it again to go on
= exit 130 after 20 s
>>> interrupt(5.2)
% copy v --to 127.0.0.1:19099 -f
< n
! caught up: copied 0 records of v, and the offsets of 0 groups. Ctrl-C stops, and --promote opens a topic for producers
! Copy the rest, and promote 1 topic? [y/N]: n
! interrupted after 0 records. Run it again to go on
= exit 130 after 5 s
$ copy v --to 127.0.0.1:19099
! v is still a mirror, and refuses producers: add --promote
| copied 0 records of v, and the offsets of 0 groups
= exit 1 after 1 s
>>> topic("w"); interrupt(5.2); interrupt(6.5); before("ListOffsets", lambda: sleep(9), when=lambda _: time.step_s >= 5)
% copy w --to 127.0.0.1:19099 -f
< y
! created w with 1 partition
! caught up: copied 0 records of w, and the offsets of 0 groups. Ctrl-C stops, and --promote opens a topic for producers
! Copy the rest, and promote 1 topic? [y/N]: y
! copying the rest. Ctrl-C again stops at once
! interrupted after 0 records. Run it again to go on
= exit 130 after 6 s

## Offsets are kept, or the command says why they can't be
>>> topic("old", retention_ms=9_000_000); send("old", "ab", ago_s=100); send("old", "c", ago_s=50); send("old", "d")
$ topics purge old --older-than 1m -y
| purged 2 records from old
! This can't be undone: the cluster has no object store.
>>> alter("DescribeCluster", details=[])
$ copy old --to 127.0.0.1:19099
! walrusmq copy: the records of old-0 would get other offsets: only WalrusMQ can skip offsets, and the target is another broker, such as Kafka. Add --renumber to accept new offsets. Groups are then adjusted, but a program that stores its own offsets, as Spark and Flink do, must start afresh
= exit 1
>>> alter("DescribeCluster", version="0.12.99")
$ copy old --to 127.0.0.1:19099
! walrusmq copy: the records of old-0 would get other offsets: node 1 of the target has 0.12.99, and needs 0.13. Add --renumber to accept new offsets. Groups are then adjusted, but a program that stores its own offsets, as Spark and Flink do, must start afresh
= exit 1
>>> refuse("DescribeCluster", "CLUSTER_AUTHORIZATION_FAILED")
$ copy old --to 127.0.0.1:19099
! walrusmq copy: the records of old-0 would get other offsets: to keep them, your user needs the right Describe on the target's cluster. Add --renumber to accept new offsets. Groups are then adjusted, but a program that stores its own offsets, as Spark and Flink do, must start afresh
= exit 1
>>> target.create_topic("old", partitions=1)
$ produce old x y z -b 127.0.0.1:19099
| sent 3 records to old
$ topics purge old -y -b 127.0.0.1:19099
| purged 3 records from old
! This can't be undone: the cluster has no object store.
$ copy old --to 127.0.0.1:19099
! walrusmq copy: the records of old-0 would get other offsets: old-0 on the target has had other records up to offset 2. Add --renumber to accept new offsets. Groups are then adjusted, but a program that stores its own offsets, as Spark and Flink do, must start afresh
= exit 1
>>> target.delete_topic("old")
$ copy old --to 127.0.0.1:19099
! created old with 1 partition
| copied 2 records of old, and the offsets of 0 groups
$ consume old --format '{offset} {value}' -b 127.0.0.1:19099
| 2 c
| 3 d
