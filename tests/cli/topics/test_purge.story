# `walrusmq topics purge`.

## A purge names what goes and who misses it, and then asks
>>> start(); topic("orders", 3); topic("empty"); topic("audit")
>>> send("orders", "abc"); send("orders", "de", 1); send("audit", "f")
>>> commit("done", orders=[3, 2, 0]); commit("behind", orders=[2, 1, 0]); commit("other", audit=[0])
>>> admin.reset_share_group("workers", {("orders", 0): 1}); admin.reset_share_group("idle", {("orders", 0): 3})
$ topics purge empty
| purged 0 records from empty
$ topics purge orders
! Group behind hasn't read all that goes from orders-0, orders-1, and skips that.
! Share group workers loses unfinished jobs in orders-0.
! orders would lose 5 records: all that it has.
! walrusmq topics purge: can't ask you to confirm, since the input isn't a terminal: add --yes
= exit 1
% topics purge empty orders audit orders
< no
! Group behind hasn't read all that goes from orders-0, orders-1, and skips that.
! Share group workers loses unfinished jobs in orders-0.
! Group other hasn't read all that goes from audit-0, and skips that.
! empty would lose 0 records: all that it has.
! orders would lose 5 records: all that it has.
! audit would lose 1 record: all that it has.
! Cluster: 127.0.0.1:19091
! Delete them? [y/N]: no
= exit 130
>>> lose("ListGroups", "version")
% topics purge audit orders
< no
! The groups that read audit can't be named: ListGroups failed (version)
! audit would lose 1 record: all that it has.
! orders would lose 5 records: all that it has.
! Cluster: 127.0.0.1:19091
! Delete them? [y/N]: no
= exit 130
>>> before("ListGroups", lambda: sleep(60))
$ topics purge orders audit --json -y
! Naming the readers of orders takes too long: `walrusmq groups list -b 127.0.0.1:19091` shows them.
| {"topic": "orders", "records": 5}
| {"topic": "audit", "records": 1}
= after 5 s
$ consume orders audit

## A stopped group continues at the records that stay, and a running one is named
>>> start(); topic("orders"); send("orders", "abc", ago_s=7200); send("orders", "de")
>>> commit("stopped", orders=[1]); commit("running", orders=[1]); commit("ahead", orders=[4]); _ = await member("running", "orders"); sleep(5)
$ topics purge orders --older-than 1h
! Group running hasn't read all that goes from orders-0. Its running consumers may then jump to the end, past the records that stay. Stop them first.
! Group stopped hasn't read all that goes from orders-0, and skips that.
! orders would lose 3 records: those before 2026-01-31 11:00:05 +0000.
! walrusmq topics purge: can't ask you to confirm, since the input isn't a terminal: add --yes
= exit 1
>>> offsets("stopped")
| orders-0@1
$ topics purge orders --older-than 1h -y
! Group running hasn't read all that goes from orders-0. Its running consumers may then jump to the end, past the records that stay. Stop them first.
! Group stopped hasn't read all that goes from orders-0, and skips that.
| purged 3 records from orders
! This can't be undone: the cluster has no object store.
>>> offsets("stopped"); offsets("running"); offsets("ahead")
| orders-0@3
| orders-0@1
| orders-0@4
>>> refuse("OffsetCommit", "GROUP_AUTHORIZATION_FAILED", when=lambda asked: asked.group_id == "stopped")
$ topics purge orders -y
! Group ahead hasn't read all that goes from orders-0, and skips that.
! Group running hasn't read all that goes from orders-0. Its running consumers may then jump to the end, past the records that stay. Stop them first.
! Group stopped hasn't read all that goes from orders-0, and skips that.
! Group stopped may jump past the records that stay: committing for group stopped in orders-0: GROUP_AUTHORIZATION_FAILED (the broker's ACLs don't allow this). Before its consumers start, run `walrusmq groups reset stopped --topic orders:0 --to earliest -b 127.0.0.1:19091`
| purged 2 records from orders
! This can't be undone: the cluster has no object store.

## An open transaction is named if it loses records
>>> start(); topic("orders", 2); topic("audit"); send("orders", "a"); send("orders", "b", 1)
>>> _ = await transaction("till", ("orders", 1)); _ = await transaction("other", ("audit", 0))
>>> _ = await transaction("ended", ("orders", 1), end="abort")
$ topics purge orders
! An open transaction loses its first records in orders-1, and may commit only the rest.
! Wait until till has ended, or run `walrusmq transactions abort till -b 127.0.0.1:19091`
! orders would lose 4 records: all that it has.
! walrusmq topics purge: can't ask you to confirm, since the input isn't a terminal: add --yes
= exit 1
>>> lose("ListTransactions", "version")
$ topics purge orders -y
! An open transaction loses its first records in orders-1, and may commit only the rest.
! Wait until it has ended. It can't be named: ListTransactions failed (version)
| purged 4 records from orders
! This can't be undone: the cluster has no object store.

## Some topics are never purged
>>> start(); topic("kept", walrus_deletion_protection="true"); topic("prices", cleanup_policy="compact"); topic("a")
>>> topic("_schemas", cleanup_policy="compact"); commit("billing", a=[0]); send("a", "x")
$ topics purge a kept -y
! walrusmq topics purge: kept is protected: set its walrus.deletion.protection to false first. Nothing was deleted
= exit 1
$ topics purge prices -y
! walrusmq topics purge: only compaction may remove records from prices: to allow a purge, run `walrusmq topics alter prices --config cleanup.policy=compact,delete --config retention.ms=-1 --config retention.bytes=-1 -b 127.0.0.1:19091`. Nothing was deleted
= exit 1
$ topics purge _schemas -y
! walrusmq topics purge: _schemas belongs to the schema registry. Nothing was deleted
= exit 1
$ topics purge __consumer_offsets -y
! walrusmq topics purge: __consumer_offsets belongs to the broker. Nothing was deleted
= exit 1
>>> admin.alter_configs("_schemas", {"cleanup.policy": "delete"}); refuse("DescribeConfigs", "TOPIC_AUTHORIZATION_FAILED")
$ topics purge a -y
! walrusmq topics purge: can't tell whether a is protected: that needs the right DESCRIBE_CONFIGS. Nothing was deleted
= exit 1
$ topics purge _schemas -y
| purged 0 records from _schemas
$ topics purge a --older-than soon
! walrusmq topics purge: invalid value for '--older-than' / '--before': 'soon' isn't a time like 10m, 1h30m, 21:00, yesterday or 2026-01-31T12:00 (a duration looks like 500ms, 10s, 1h30m or 7d) (see `walrusmq topics purge --help`)
= exit 2
$ topics purge a --older-than 2026-02-01
! walrusmq topics purge: invalid value for '--older-than' / '--before': that is in the future. To delete all records, leave it out (see `walrusmq topics purge --help`)
= exit 2
$ consume a
| x

## Only old records go
>>> start(); topic("t", 3); limit("topics.old_records.LOOK_BACK", 2); show_bar()
>>> send("t", "ab", ago_s=3601); send("t", "c", ago_s=3600); send("t", "d", ago_s=7200)
>>> send("t", "e", 1, ago_s=7200); send("t", "f", 1, timestamp_ms=0); send("t", "g", 2)
% topics purge t --older-than 1h
< y
~ bar: reading the timestamps of t-0: 0 (0 of None)
~ bar: reading the timestamps of t-1: 0 (0 of None)
~ bar: reading the timestamps of t-1: 2 (2 of None)
~ bar: reading the timestamps of t-2: 0 (0 of None)
~ no bar
! t would lose 4 records: those before 2026-01-31 11:00:00 +0000.
! Cluster: 127.0.0.1:19091
! Delete them? [y/N]: y
| purged 4 records from t
! This can't be undone: the cluster has no object store.
$ consume t -p 0
| c
| d
$ consume t -p 1
$ consume t -p 2
| g
>>> send("t", "h", 1, ago_s=7200); send("t", "i", 1); refuse("Fetch", "TOPIC_AUTHORIZATION_FAILED", {"partition_index": 1})
$ topics purge t --older-than 1h -y
~ bar: reading the timestamps of t-0: 0 (0 of None)
~ bar: reading the timestamps of t-1: 0 (0 of None)
~ no bar
! t-1 can't be read, so any records without a timestamp go too: reading t-1: TOPIC_AUTHORIZATION_FAILED (the broker's ACLs don't allow this)
~ bar: reading the timestamps of t-2: 0 (0 of None)
~ no bar
| purged 1 record from t
! This can't be undone: the cluster has no object store.

## A purge follows leaders, and says what it has left
>>> start(); topic("t", 3); send("t", "a"); send("t", "b", 1); send("t", "c", 2)
>>> watch("DeleteRecords", lambda asked: (asked.timeout_ms, [(part.partition_index, part.offset) for part in asked.topics[0].partitions]))
>>> refuse("DeleteRecords", "NOT_LEADER_OR_FOLLOWER", {"partition_index": 1}, times=1); leaderless("t", 2)
$ topics purge t -y
~ 0 s: DeleteRecords (60000, [(0, 1), (1, 1)])
~ 0 s: DeleteRecords (60000, [(1, 1)])
| purged 2 records from t
! This can't be undone: the cluster has no object store.
! walrusmq topics purge: without a leader, t-2 can't be purged. A lower retention.ms still frees a disk
= exit 1
>>> send("t", "d"); refuse("DeleteRecords", "POLICY_VIOLATION", {"partition_index": 2})
$ topics purge t -y
! Only some partitions of t were purged.
! walrusmq topics purge: purging t-2: POLICY_VIOLATION
= exit 1
>>> send("t", "e"); alter("DeleteRecords", topics=[])
$ topics purge t -y
! walrusmq topics purge: purging t-0: UNKNOWN_SERVER_ERROR
= exit 1
>>> send("t", "f"); before("DeleteRecords", lambda: send("t", "g"))
$ topics purge t -y
| purged 1 record from t
! This can't be undone: the cluster has no object store.
$ consume t
| g

## A record without a timestamp is kept, unless enough old ones follow it
>>> from support.nodes.embedded import Wire, produce
>>> from walrusmq.protocol.records.batch import Record, encode_batch
>>> async def store(partition, ages):
...     """One record for each letter: (o)ld, from the year (z)ero, (n)ew, or without a timestamp."""
...     times_ms = {"o": 1769850000000, "z": 0, "n": 1769860800000, "-": -1}
...     async with await Wire.to(nodes[1]) as wire:
...         for letter in ages:
...             await wire.ask(produce("t", encode_batch([Record(0, times_ms[letter], None, letter.encode(), ())]), partition=partition), 9)
>>> start(); topic("t", 5); limit("topics.old_records.LOOK_BACK", 2)
>>> store(0, "o-on"); store(1, "-oon"); store(2, "oo-o-----n"); store(3, "zo"); store(4, "oo-o-o-o-o-o")
$ topics purge t --older-than 1h -y
! t-0 is kept from offset 1 on, which has no timestamp. A lower retention.ms deletes such records by the time of their writing.
! t-2 is kept from offset 2 on, which has no timestamp. A lower retention.ms deletes such records by the time of their writing.
! t-4 is kept from offset 2 on, which has no timestamp. A lower retention.ms deletes such records by the time of their writing.
| purged 10 records from t
! This can't be undone: the cluster has no object store.
>>> admin.find_offsets("t", "earliest")
| {TopicPartition(topic='t', partition=0): 1, TopicPartition(topic='t', partition=1): 3, TopicPartition(topic='t', partition=2): 2, TopicPartition(topic='t', partition=3): 2, TopicPartition(topic='t', partition=4): 2}
>>> alter("Fetch", records=b"", times=2); store(3, "on"); watch("Fetch", lambda asked: asked.topics[0].partitions[0].partition)
$ topics purge t --older-than 1h -y
~ 0 s: Fetch 0
~ 0 s: Fetch 0
~ 0 s: Fetch 0
! t-0 is kept from offset 1 on, which has no timestamp. A lower retention.ms deletes such records by the time of their writing.
~ 0 s: Fetch 1
~ 0 s: Fetch 2
~ 0 s: Fetch 2
! t-2 is kept from offset 2 on, which has no timestamp. A lower retention.ms deletes such records by the time of their writing.
~ 0 s: Fetch 3
~ 0 s: Fetch 4
~ 0 s: Fetch 4
~ 0 s: Fetch 4
! t-4 is kept from offset 2 on, which has no timestamp. A lower retention.ms deletes such records by the time of their writing.
~ 0 s: Fetch 3
| purged 1 record from t
! This can't be undone: the cluster has no object store.
