# `walrusmq consume --share-group`. (medium)
>>> start(); topic("jobs"); topic("other"); send("jobs", "abcde")
>>> async def backlog(group):
...     return sum(position.backlog for position in (await admin.share_group_offsets(group)).values())

## A worker accepts what it has printed, and takes no more
$ consume jobs missing --share-group workers
! walrusmq consume: there is no topic missing: `walrusmq topics list -b 127.0.0.1:19091` shows them
= exit 1
$ consume jobs --share-group late
| a
| b
| c
| d
| e
$ consume jobs --share-group late
$ consume jobs --share-group late --from-beginning
! Group late got no records. --from-beginning only applies to a new share group. `walrusmq groups reset late --to earliest -b 127.0.0.1:19091` moves it back.
$ consume other --share-group new --from-beginning
>>> show_settings(ShareConsumer); limit("consume.share_worker.MAX_RECORDS", 2)
>>> watch("ShareFetch", lambda asked: asked.max_records, when=lambda asked: asked.max_records, times=2)
$ consume jobs --share-group workers --from-beginning -n 3
~ ShareConsumer('jobs', auto_offset_reset='earliest', group='workers', unreachable_timeout_ms=30000)
~ 0 s: ShareFetch 2
| a
| b
~ 0 s: ShareFetch 1
| c
>>> backlog("workers")
| 2
$ consume jobs --share-group workers --format '{timestamp:c}'
~ ShareConsumer('jobs', auto_offset_reset=None, group='workers', unreachable_timeout_ms=30000)
! walrusmq consume: '{timestamp:c}' isn't a format: put topic, partition, offset, timestamp, time, key, value, headers in braces
= exit 1
>>> backlog("workers"); refuse("ShareAcknowledge", "INVALID_RECORD_STATE")
| 2
$ consume jobs --share-group workers -n 1
~ ShareConsumer('jobs', auto_offset_reset=None, group='workers', unreachable_timeout_ms=30000)
| d
! walrusmq consume: couldn't accept jobs-0 at offset 3, which may come again: the session of share group workers with node 1: INVALID_RECORD_STATE (the lock has expired, or the partition has a new leader)
= exit 1
>>> later(1, lambda: send("jobs", "f")); interrupt(3)
$ consume jobs --share-group workers -f
~ ShareConsumer('jobs', auto_offset_reset=None, group='workers', unreachable_timeout_ms=None)
| e
| f
= after 3 s
>>> backlog("workers"); before("ShareFetch", lambda: sleep(2)); interrupt(0.3)
| 0
$ consume jobs --share-group workers
~ ShareConsumer('jobs', auto_offset_reset=None, group='workers', unreachable_timeout_ms=30000)
= exit 130 after 2 s

## A worker says if records are left that it didn't get
>>> admin.reset_share_group("workers", {("jobs", 0): 5, ("other", 0): 0}); send("other", "x")
>>> alter("DescribeShareGroupOffsets", lag=3, in_flight=1)
$ consume jobs --share-group workers
! No more records arrived in time, but group workers has 2 unfinished records. A slow object store, an open transaction or other workers' locks can delay them: --follow waits.
>>> alter("DescribeShareGroupOffsets", lag=1, in_flight=2)
$ consume jobs --share-group workers
>>> alter("DescribeShareGroupOffsets", lag=1, in_flight=-1)
$ consume jobs --share-group workers

## Records return to the group if the reader of a pipe leaves
>>> reader((0.5, 2))
$ consume jobs --share-group workers --from-beginning
| a
! walrusmq consume: the pipe closed early, so group workers gets records again: --max N takes only some
= exit 141
>>> backlog("workers"); reader((0.5, 100))
| 5
$ consume jobs --share-group workers
| a
| b
| c
| d
| e
! walrusmq consume: the pipe closed early, so group workers gets records again: --max N takes only some
= exit 141 after 1 s
>>> backlog("workers"); reader((0.5, 4))
| 5
$ consume jobs --share-group workers -n 2
| a
| b
>>> backlog("workers"); reader((0, 0))
| 3
$ consume jobs --share-group workers
= exit 141
>>> backlog("workers"); reader((0.5, 100), (5, 0))
| 3
$ consume jobs --share-group workers
| c
| d
| e
= after 1 s
>>> backlog("workers")
| 0
>>> admin.reset_share_group("workers", "earliest", "jobs"); reader((70, 0))
$ consume jobs --share-group workers
! walrusmq consume: nothing has read the pipe for 60 s, so group workers gets the unread records again
= exit 1 after 60 s
>>> backlog("workers"); reader((20, 100), (9, 0))
| 5
$ consume jobs --share-group workers
| a
| b
| c
| d
| e
= after 20 s
>>> backlog("workers")
| 0
