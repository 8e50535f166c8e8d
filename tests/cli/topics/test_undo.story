# `walrusmq topics restore` and `erase`. (medium)

>>> from support.external.buckets import MemoryBucket
>>> stored = {"remote_storage_url": "file:///in-memory", "bucket": MemoryBucket()}
>>> stored |= {"monitor_check_ms": 1000, "log_retention_check_interval_ms": 500}

## A deleted topic returns with its records, settings and offsets
>>> start(**stored); topic("orders", 2, retention_ms=5000); send("orders", "abc"); commit("billing", orders=[2, 0])
>>> admin.reset_share_group("workers", {("orders", 0): 1})
$ topics delete orders -y
| deleted orders
! To undo this until 2026-02-07 12:00:00 +0000, run `walrusmq topics restore orders -b 127.0.0.1:19091`.
>>> sleep(60); offsets("billing")
|
$ topics list
! There are no topics. Create one: `walrusmq topics create NAME -b 127.0.0.1:19091`
$ topics restore
| TOPIC   DELETED                    UNTIL                      WHAT
| orders  2026-01-31 12:00:00 +0000  2026-02-07 12:00:00 +0000  the topic, with 2 partitions
$ topics restore --json
| {"topic": "orders", "whole_topic": true, "partitions": [], "deleted_ms": 1769860800xxx, "until_ms": 1770465600xxx}
$ topics restore orders
! orders, deleted at 2026-01-31 12:00:00 +0000, returns with 2 partitions, its settings and its groups' offsets.
! walrusmq topics restore: can't ask you to confirm, since the input isn't a terminal: add --yes
= exit 1
% topics restore orders
< y
! orders, deleted at 2026-01-31 12:00:00 +0000, returns with 2 partitions, its settings and its groups' offsets.
! Cluster: 127.0.0.1:19091
! Restore? [y/N]: y
| restored orders
>>> sleep(2); offsets("billing")
| orders-0@2 orders-1@0
>>> admin.share_group_offsets("workers")
| {TopicPartition(topic='orders', partition=0): SharePosition(start_offset=1, backlog=2, in_flight=0)}
$ consume orders
| a
| b
| c
$ topics restore
! Nothing can be restored.
$ topics restore orders
! walrusmq topics restore: orders has no restore point: `walrusmq topics restore -b 127.0.0.1:19091` lists what can be restored
= exit 1

## A topic that a producer has created again is kept
>>> start(**stored); topic("orders"); send("orders", "abc"); commit("billing", orders=[2])
$ topics delete orders -y
| deleted orders
! To undo this until 2026-02-07 12:00:00 +0000, run `walrusmq topics restore orders -b 127.0.0.1:19091`.
>>> sleep(60); topic("orders"); commit("billing", orders=[0])
$ topics restore orders -y
! walrusmq topics restore: there is a new topic orders, perhaps because a producer has created it. To keep both, run `walrusmq topics restore orders --at 2026-01-31T12:00:00.000+00:00 --as orders-restored -b 127.0.0.1:19091`. To get the name back, stop its clients, delete it, and run `walrusmq topics restore orders --at 2026-01-31T12:00:00.000+00:00 -b 127.0.0.1:19091`
= exit 1
$ topics restore orders --as orders -y
! walrusmq topics restore: there is a new topic orders, perhaps because a producer has created it. To keep both, run `walrusmq topics restore orders --at 2026-01-31T12:00:00.000+00:00 --as orders-restored -b 127.0.0.1:19091`. To get the name back, stop its clients, delete it, and run `walrusmq topics restore orders --at 2026-01-31T12:00:00.000+00:00 -b 127.0.0.1:19091`
= exit 1
$ topics restore orders --as __transaction_state -y
! walrusmq topics restore: __transaction_state belongs to the broker
= exit 1
$ topics restore orders --as a/b -y
! walrusmq topics restore: Topic name is invalid: 'a/b' contains one or more characters other than ASCII alphanumerics, '.', '_' and '-'
= exit 1
$ topics restore orders --as old -y --json
! orders, deleted at 2026-01-31 12:00:00 +0000, returns as old with 1 partition, its settings and its groups' offsets.
| {"topic": "old", "whole_topic": true, "partitions": [], "restored": true}
>>> offsets("billing")
| old-0@2 orders-0@0
$ consume old
| a
| b
| c

## Only the last purge is undone, unless a time is given
>>> start(**stored); topic("orders"); send("orders", "ab")
$ topics purge orders -y
| purged 2 records from orders
! To undo this until 2026-02-07 12:00:00 +0000, run `walrusmq topics restore orders -b 127.0.0.1:19091`.
>>> sleep(100); send("orders", "cd")
$ topics purge orders -y
| purged 2 records from orders
! To undo this until 2026-02-07 12:01:40 +0000, run `walrusmq topics restore orders -b 127.0.0.1:19091`.
>>> send("orders", "e")
$ topics restore
| TOPIC   DELETED                    UNTIL                      WHAT
| orders  2026-01-31 12:01:40 +0000  2026-02-07 12:01:40 +0000  2 offsets, by a purge
| orders  2026-01-31 12:00:00 +0000  2026-02-07 12:00:00 +0000  2 offsets, by a purge
$ topics restore orders --as other
! walrusmq topics restore: orders isn't deleted: only its deleted records can return, and only into it
= exit 1
$ topics restore orders -y
! orders-0 gets offsets 2 to 3 back.
! Newer records stay. Groups keep their offsets: one that has skipped these records needs a reset.
| restored orders
$ consume orders
| c
| d
| e
$ topics restore orders --at 30s -y
! walrusmq topics restore: orders has no restore point since 2026-01-31 12:01:10 +0000: its last is from 2026-01-31 12:00:00 +0000
= exit 1
$ topics restore orders --at 1h -y
! orders-0 gets offsets 0 to 1 back.
! Newer records stay. Groups keep their offsets: one that has skipped these records needs a reset.
| restored orders
$ consume orders
| a
| b
| c
| d
| e
$ topics restore --at 1h
! walrusmq topics restore: --at and --as need a TOPIC (see `walrusmq topics restore --help`)
= exit 2

## The plan of a restore by time says where it has to begin, if older points are gone
>>> patch.setattr("walrusmq.broker.metadata.restore_points.MAX_POINTS", 1)
>>> start(**stored); topic("orders"); send("orders", "ab")
$ topics purge orders -y
| purged 2 records from orders
! To undo this until 2026-02-07 12:00:00 +0000, run `walrusmq topics restore orders -b 127.0.0.1:19091`.
>>> send("orders", "cd")
$ topics purge orders -y
| purged 2 records from orders
! To undo this until 2026-02-07 12:00:00 +0000, run `walrusmq topics restore orders -b 127.0.0.1:19091`.
$ topics restore orders --at 2h -y
! orders-0 gets offsets 2 to 3 back.
! Newer records stay. Groups keep their offsets: one that has skipped these records needs a reset.
! orders-0 can only be restored from offset 2 on. What was deleted before that has no restore point.
| restored orders

## A lowered retention must be raised first
>>> start(**stored); topic("orders"); send("orders", "abc")
>>> admin.alter_configs("orders", {"retention.ms": "1000"}); sleep(10)
$ topics restore
| TOPIC   DELETED                    UNTIL                      WHAT
| orders  2026-01-31 12:00:02 +0000  2026-02-07 12:00:02 +0000  3 offsets, by a lowered retention
$ topics restore orders -y
! walrusmq topics restore: retention.ms is still 1000, which would delete the records again: raise it first
= exit 1
>>> admin.alter_configs("orders", {"retention.ms": "-1"})
$ topics restore orders -y
! orders-0 gets offsets 0 to 2 back.
! Newer records stay. Groups keep their offsets: one that has skipped these records needs a reset.
| restored orders
$ consume orders
| a
| b
| c

## Erasing makes deletions final
>>> start(**stored); topic("orders"); topic("audit"); topic("secret", walrus_restore_ms=0); topic("scratch")
>>> send("audit", "ab")
$ topics delete orders secret -y
| deleted orders
! To undo this until 2026-02-07 12:00:00 +0000, run `walrusmq topics restore orders -b 127.0.0.1:19091`.
| deleted secret
! This can't be undone: secret isn't stored, has walrus.restore.ms=0, or is on a full disk.
$ topics delete scratch --erase -y
| deleted scratch
$ topics purge audit -y
| purged 2 records from audit
! To undo this until 2026-02-07 12:00:00 +0000, run `walrusmq topics restore audit -b 127.0.0.1:19091`.
>>> send("audit", "c")
$ topics delete orders --erase -y
! walrusmq topics delete: orders is deleted already. To make that final, run `walrusmq topics erase orders -b 127.0.0.1:19091`
= exit 1
$ topics delete ordres --erase -y
! walrusmq topics delete: there is no topic ordres: `walrusmq topics list -b 127.0.0.1:19091` shows them
= exit 1
$ topics erase ordres -y --json
! walrusmq topics erase: there is no topic ordres, and no restore point: `walrusmq topics restore -b 127.0.0.1:19091` lists them
= exit 1
$ topics erase orders
! walrusmq topics erase: can't ask you to confirm, since the input isn't a terminal: add --yes
= exit 1
% topics erase orders
< y
! Cluster: 127.0.0.1:19091
! Erase what was deleted of orders, for good? [y/N]: y
| erased what was deleted of orders
$ topics erase audit -y --json
| {"topic": "audit", "erased": true}
$ topics erase audit -y
| audit has no restore point
$ topics restore
! Nothing can be restored.
$ consume audit
| c

## Without a store, nothing can be undone
>>> start(); topic("orders")
$ topics delete orders -y
| deleted orders
! This can't be undone: the cluster has no object store.
$ topics restore
! Nothing can be restored: the cluster has no object store.
$ topics restore orders
! walrusmq topics restore: orders has no restore point: the cluster has no object store
= exit 1

## While the feature level is held back, deletions are final
>>> start(feature_level_max=11, **stored); topic("orders"); send("orders", "ab")
$ topics purge orders -y
| purged 2 records from orders
! This can't be undone: the cluster's feature level is below 12.
$ topics delete orders -y
| deleted orders
! This can't be undone: the cluster's feature level is below 12.
$ topics restore orders
! walrusmq topics restore: orders has no restore point: the cluster's feature level is below 12
= exit 1
