# `walrusmq redrive`. (medium)
>>> start(); topic("orders", 2); topic("dlq", 2)
>>> def origin(name, partition, offset, prefix="dead-letter-"):
...     return [(prefix + field, str(text).encode()) for field, text in (("topic", name), ("partition", partition), ("offset", offset))]
>>> def share(name, partition, offset):
...     return origin(name, partition, offset, "__dlq.errors.")
>>> def watch_cursor():
...     watch("OffsetCommit", lambda asked: [(part.partition_index, part.committed_offset) for part in parts(asked, "committed_offset")])

## Letters go back once, and the cursor follows in steps
>>> send("dlq", "abcd", headers=[("own", b"1"), *origin("orders", 1, 0)]); send("dlq", "e", 1, headers=origin("orders", 2, 0))
>>> commit("billing", orders=[0]); admin.reset_share_group("workers", {("orders", 0): 0}); commit("other", dlq=[0])
>>> limit("redrive.run.DEAD_LETTERS_PER_COMMIT", 2)
$ redrive dlq --to dlq
! walrusmq redrive: --to must name another topic (see `walrusmq redrive --help`)
= exit 2
$ redrive missing
! walrusmq redrive: there is no topic missing: `walrusmq topics list -b 127.0.0.1:19091` shows them
= exit 1
$ redrive dlq --to missing
! walrusmq redrive: there is no topic missing: `walrusmq topics list -b 127.0.0.1:19091` shows them
= exit 1
$ redrive dlq --dry-run
! Warning: every group that reads orders gets these records again, including billing, workers. To reach only one group, use --group, and --to with a topic that only it reads.
| would send 5 letters to orders
$ redrive dlq --dry-run -n 2 --json
! Warning: every group that reads orders gets these records again, including billing, workers. To reach only one group, use --group, and --to with a topic that only it reads.
| {"topic": "dlq", "dry_run": true, "sent": {"orders": 2}, "skipped": 0, "stopped_at": []}
>>> refuse("OffsetCommit", "GROUP_AUTHORIZATION_FAILED")
$ redrive dlq --yes
! Warning: every group that reads orders gets these records again, including billing, workers. To reach only one group, use --group, and --to with a topic that only it reads.
! walrusmq redrive: offset 0 of dlq-0 can't be sent back: committing for group walrusmq-redrive in dlq-0: GROUP_AUTHORIZATION_FAILED (the broker's ACLs don't allow this). The next run begins there
! walrusmq redrive: offset 0 of dlq-1 can't be sent back: committing for group walrusmq-redrive in dlq-1: GROUP_AUTHORIZATION_FAILED (the broker's ACLs don't allow this). The next run begins there
| sent no letters
= exit 1
>>> commit("walrusmq-redrive", dlq=[0, 0]); watch_cursor(); show_bar()
$ redrive dlq --yes
~ bar: reading dlq-0 (4 of 4)
~ bar: reading dlq-1 (1 of 1)
~ bar: asking for groups (1 of 1)
~ no bar
~ bar: asking for groups (3 of 3)
~ no bar
! Warning: every group that reads orders gets these records again, including billing, workers. To reach only one group, use --group, and --to with a topic that only it reads.
~ 0 s: OffsetCommit [(0, 0)]
~ bar: dlq-0: 1 letter (0 of 4)
~ 0 s: OffsetCommit [(0, 1)]
~ bar: dlq-0: 3 letters (2 of 4)
~ 0 s: OffsetCommit [(0, 3)]
~ bar: dlq-0: 4 letters (3 of 4)
~ 0 s: OffsetCommit [(0, 4)]
~ bar: dlq-1: 5 letters (0 of 1)
~ 0 s: OffsetCommit [(1, 1)]
~ no bar
| sent 5 letters to orders
$ redrive dlq
| sent no letters
$ consume orders -p 1 --format '{value} {headers}' -n 4
| a own=1
| b own=1
| c own=1
| d own=1
>>> commit("walrusmq-redrive", dlq=[5, 1]); watch_cursor(); before("Produce", lambda: send("dlq", "late"), times=1)
$ redrive dlq --to orders -n 9 --yes
~ bar: reading dlq-0 (4 of 4)
~ bar: reading dlq-0 (4 of 4)
~ bar: asking for groups (1 of 1)
~ no bar
~ bar: asking for groups (3 of 3)
~ no bar
! Warning: every group that reads orders gets these records again, including billing, workers. To reach only one group, use --group, and --to with a topic that only it reads.
~ 0 s: OffsetCommit [(0, 0)]
~ bar: dlq-0: 1 letter (0 of 4)
~ 0 s: OffsetCommit [(0, 1)]
~ bar: dlq-0: 3 letters (2 of 4)
~ 0 s: OffsetCommit [(0, 3)]
~ bar: dlq-0: 4 letters (3 of 4)
~ 0 s: OffsetCommit [(0, 4)]
~ no bar
| sent 4 letters to orders

## A letter that can't go back stops its partition, unless it is skipped
>>> topic("small", max_message_bytes=200); limit("redrive.run.MAX_REPORTS", 6); commit("billing", orders=[0])
>>> send("dlq", "a", headers=origin("orders", 0, 0)); send("dlq", "b"); send("dlq", "c", headers=origin("gone", 0, 0))
>>> send("dlq", "d", headers=origin("dlq", 0, 0)); send("dlq", "e", headers=origin("__consumer_offsets", 0, 0))
>>> send("dlq", "f", headers=origin("orders", "x", 0)); send("dlq", "g", headers=origin("orders", 0, "1" * 20))
>>> send("dlq", "h", headers=origin("bad name", 0, 0)); send("dlq", "i", headers=origin("orders", 0, "1" * 19))
>>> send("dlq", [bytes(range(256))], 1, headers=origin("small", 0, 0)); send("dlq", "k", 1, headers=origin("orders", 0, 0))
$ redrive dlq --json
! walrusmq redrive: offset 1 of dlq-0 can't be sent back: no header says where it came from, so dlq may be no dead-letter topic (see --to). The next run begins there, and --skip passes over it
! walrusmq redrive: offset 0 of dlq-1 can't be sent back: 1 record for small-0: MESSAGE_TOO_LARGE (a batch of 326 bytes: small-0 accepts at most 200). The next run begins there, and --skip passes over it
| {"topic": "dlq", "dry_run": false, "sent": {"orders": 1}, "skipped": 0, "stopped_at": [{"partition": 0, "offset": 1}, {"partition": 1, "offset": 0}]}
= exit 1
>>> watch_cursor()
$ redrive dlq
! walrusmq redrive: offset 1 of dlq-0 can't be sent back: no header says where it came from, so dlq may be no dead-letter topic (see --to). The next run begins there, and --skip passes over it
~ 0 s: OffsetCommit [(1, 0)]
! walrusmq redrive: offset 0 of dlq-1 can't be sent back: 1 record for small-0: MESSAGE_TOO_LARGE (a batch of 326 bytes: small-0 accepts at most 200). The next run begins there, and --skip passes over it
| sent no letters
= exit 1
$ redrive dlq --skip
! offset 1 of dlq-0 can't be sent back: no header says where it came from, so dlq may be no dead-letter topic (see --to)
! offset 2 of dlq-0 can't be sent back: its topic gone doesn't exist
! offset 3 of dlq-0 can't be sent back: it names its own topic as its origin
! offset 4 of dlq-0 can't be sent back: its topic __consumer_offsets is internal
! offset 5 of dlq-0 can't be sent back: its header dead-letter-partition isn't a number
! offset 6 of dlq-0 can't be sent back: its header dead-letter-offset isn't a number
| sent 2 letters to orders, passing over 8
$ consume orders
| a
| i
| k
>>> send("dlq", "lm", headers=origin("orders", 0, 0)); refuse("Produce", "TOPIC_AUTHORIZATION_FAILED")
$ redrive dlq --skip
! walrusmq redrive: offset 9 of dlq-0 can't be sent back: 1 record for orders-0: TOPIC_AUTHORIZATION_FAILED (the broker's ACLs don't allow this). The next run begins there
| sent no letters
= exit 1
>>> refuse("Metadata", "TOPIC_AUTHORIZATION_FAILED", {"name": "orders"})
$ redrive dlq --skip
! walrusmq redrive: offset 9 of dlq-0 can't be sent back: topic orders: TOPIC_AUTHORIZATION_FAILED (the broker's ACLs don't allow this). The next run begins there
| sent no letters
= exit 1
>>> send("dlq", "no", 1); topic("plain")
$ redrive dlq --to plain
| sent 4 letters to plain

## Each writer's headers are taken off, and earlier ones stay
>>> spring = [("kafka_dlt-exception", b"x"), ("kafka_dlt-original-topic", b"orders"), ("own", b"1")]
>>> send("dlq", "a", headers=[*spring, ("kafka_dlt-original-partition", bytes(4)), ("kafka_dlt-original-offset", bytes(8))])
>>> send("dlq", "b", headers=[("retry_topic-attempts", b"3"), *origin("orders", 0, 0, "kafka_original-")])
>>> send("dlq", "c", headers=[*origin("first", 0, 0), *origin("orders", "0000", 0, "__connect.errors."), ("own", b"2")])
>>> send("dlq", "d", headers=[*origin("first", 0, 0), *origin("orders", 0, 0)])
$ redrive dlq
| sent 4 letters to orders
$ consume orders --format '{value} {headers}'
| a own=1
| b |
| c dead-letter-topic=first,dead-letter-partition=0,dead-letter-offset=0,own=2
| d dead-letter-topic=first,dead-letter-partition=0,dead-letter-offset=0

## A share group's letter names a record, which is read again
>>> send("orders", [("k", "a"), ("l", "b")], headers=[("own", b"1")]); send("orders", "c", 1, ago_s=-60); send("orders", "d", 1, ago_s=-61)
>>> send("dlq", [None], headers=share("orders", 0, 0)); send("dlq", [None], headers=share("orders", 1, 0))
>>> send("dlq", [("l", "b"), ("l", "other"), ("l", None)], headers=share("orders", 0, 1)); send("dlq", [None], headers=share("orders", 1, 1))
>>> send("dlq", [None], headers=share("orders", 2, 0)); send("dlq", [None], headers=share("orders", 0, 99))
>>> send("dlq", [None], headers=share("orders", "x", 0)); topic("copy")
$ redrive dlq --skip --to copy
! Warning: 2 jobs would go back without headers. Their topics no longer have them, and their dead letters have only the key and value.
! walrusmq redrive: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
$ redrive dlq --skip --to copy --yes
! Warning: 2 jobs would go back without headers. Their topics no longer have them, and their dead letters have only the key and value.
! offset 5 of dlq-0 can't be sent back: it has no copy of its record, and offset 1 of orders-1 is gone
! offset 6 of dlq-0 can't be sent back: it has no copy of its record, and offset 0 of orders-2 is gone
! offset 7 of dlq-0 can't be sent back: it has no copy of its record, and offset 99 of orders-0 is gone
! offset 8 of dlq-0 can't be sent back: its header __dlq.errors.partition isn't a number
| sent 5 letters to copy, passing over 4
$ consume copy --format '{key} {value} {headers}'
| k a own=1
|  c |
| l b own=1
| l other |
| l  |
>>> _ = await transaction("till", ("orders", 0)); send("dlq", [None], headers=share("orders", 0, 2))
$ redrive dlq --skip
! walrusmq redrive: offset 9 of dlq-0 can't be sent back: an open transaction hides offset 2 of orders-0. The next run begins there
| sent no letters
= exit 1

## The records of several partitions are read together, within the limits of memory
>>> topic("jobs", 3); topic("copy")
>>> for index in range(3):
...     await send("jobs", [f"{index}a", f"{index}b", f"{index}c"], index)
>>> for offset in range(3):
...     for index in range(3):
...         await send("dlq", [None], headers=share("jobs", index, offset))
>>> def watch_reads():
...     watch("ListOffsets", lambda asked: sorted(part.partition_index for part in asked.topics[0].partitions),
...           when=lambda asked: asked.topics[0].name == "jobs" and asked.topics[0].partitions[0].timestamp == -2)
>>> watch_reads()
$ redrive dlq --dry-run
~ 0 s: ListOffsets [0, 1, 2]
~ 0 s: ListOffsets [0, 1, 2]
| would send 9 letters to jobs
>>> watch_reads(); limit("redrive.original_records.MAX_KEPT_BYTES", 6 * 402)
$ redrive dlq --dry-run
~ 0 s: ListOffsets [0, 1, 2]
~ 0 s: ListOffsets [0, 1, 2]
| would send 9 letters to jobs
>>> watch_reads(); limit("redrive.original_records.MAX_KEPT_BYTES", 3 * 402); limit("redrive.original_records.MAX_PARTITIONS_PER_READ", 1)
$ redrive dlq --to copy
~ 0 s: ListOffsets [0, 1, 2]
~ 0 s: ListOffsets [0, 1, 2]
| sent 9 letters to copy
$ consume copy
| 0a
| 1a
| 2a
| 0b
| 1b
| 2b
| 0c
| 1c
| 2c

## What can't be checked, or would split a key, needs a yes before any record is sent
>>> topic("prices", cleanup_policy="compact"); send("prices", [("a", "1"), ("a", "2")])
>>> send("dlq", "x", headers=origin("orders", 0, 0)); send("dlq", [("a", "1")], headers=origin("prices", 0, 0))
>>> refuse("DescribeConfigs", "TOPIC_AUTHORIZATION_FAILED")
$ redrive dlq
! Warning: if prices is compacted, these records replace newer values. Checking that needs the right DESCRIBE_CONFIGS.
! walrusmq redrive: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
>>> offsets("walrusmq-redrive"); refuse("DescribeConfigs", "TOPIC_AUTHORIZATION_FAILED")
|
$ redrive dlq --yes
! Warning: if prices is compacted, these records replace newer values. Checking that needs the right DESCRIBE_CONFIGS.
| sent 1 letter to orders, 1 letter to prices
>>> send("dlq", [(key, "1") for key in "abcdefgh"], headers=origin("orders", 0, 0))
$ redrive dlq
! Warning: records return to their old partitions of orders, but producers put some of their keys elsewhere. To place dead letters by key, send them with produce --json --repartition instead.
! walrusmq redrive: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
% redrive dlq
< y
! Warning: records return to their old partitions of orders, but producers put some of their keys elsewhere. To place dead letters by key, send them with produce --json --repartition instead.
! Cluster: 127.0.0.1:19091
! Send the records anyway? [y/N]: y
| sent 8 letters to orders

## A compacted topic keeps its newer values
>>> topic("prices", cleanup_policy="compact"); send("prices", [("a", "1"), ("b", "1"), ("c", "1"), ("a", "2"), ("c", None)])
>>> for offset, key in ((1, "b"), (0, "a"), (2, "c")):
...     await send("dlq", [(key, "1")], headers=origin("prices", 0, offset))
$ redrive dlq --dry-run --skip
! offset 1 of dlq-0 can't be sent back: prices is compacted, and the key has a newer value or was deleted (--overwrite sends it anyway)
! offset 2 of dlq-0 can't be sent back: prices is compacted, and the key has a newer value or was deleted (--overwrite sends it anyway)
| would send 1 letter to prices, passing over 2
$ redrive dlq --dry-run --overwrite
| would send 3 letters to prices
>>> refuse("DescribeConfigs", "TOPIC_AUTHORIZATION_FAILED")
$ redrive dlq --dry-run
! Warning: if prices is compacted, these records replace newer values. Checking that needs the right DESCRIBE_CONFIGS.
| would send 3 letters to prices
>>> send("dlq", [("b", "1")], 1, headers=origin("orders", 0, 0)); limit("redrive.latest_values.MAX_KEYS", 3)
$ redrive dlq --dry-run --skip --to prices
! offset 1 of dlq-0 can't be sent back: prices is compacted, and the key has a newer value or was deleted (--overwrite sends it anyway)
! offset 2 of dlq-0 can't be sent back: prices is compacted, and the key has a newer value or was deleted (--overwrite sends it anyway)
! walrusmq redrive: offset 0 of dlq-1 can't be sent back: prices is compacted, and may have a newer value for its key (--overwrite sends it anyway). The next run begins there
| would send 1 letter to prices, passing over 2
= exit 1
>>> limit("redrive.latest_values.MAX_KEYS", 2)
$ redrive dlq --dry-run
! walrusmq redrive: prices is compacted, and has too many newer keys to check: see --overwrite
= exit 1
# No partitioner puts all of these keys into partition 0.
>>> send("dlq", [(key, "1") for key in "abcdefgh"], 1, headers=origin("orders", 0, 0))
$ redrive dlq --dry-run --overwrite
! Warning: records return to their old partitions of orders, but producers put some of their keys elsewhere. To place dead letters by key, send them with produce --json --repartition instead.
! Left out 1 letter whose record another letter has brought back.
| would send 8 letters to orders, 3 letters to prices

## From a retry topic only what was given up goes back
>>> from walrusmq.cli.redrive.retry_topics import GIVEN_UP, MAX_ROUNDS, RETRY_AT
>>> first, again = origin("orders", 0, 0), origin("dlq", 0, 0); watch_cursor()
>>> send("dlq", "a", headers=[*first, (RETRY_AT, b"1")]); send("dlq", "b", headers=[*first, (RETRY_AT, b"1"), *again, (GIVEN_UP, b"1")])
>>> send("dlq", "c", headers=first); send("dlq", "d", headers=[*first, (RETRY_AT, b"1")])
$ redrive dlq
~ 0 s: OffsetCommit [(0, 1)]
~ 0 s: OffsetCommit [(0, 2)]
~ 0 s: OffsetCommit [(0, 4)]
! dlq is a retry topic. Left out 2 records that process retries itself (see --all-copies).
| sent 2 letters to orders
$ consume orders
| b
| c
# Unmarked copies are judged by their origins.
>>> limit("redrive.retry_topics.MAX_SURVEYED_OFFSETS", 2); send("dlq", "e", 1, headers=first); send("dlq", "f", 1, headers=first + again)
>>> send("dlq", "g", 1, headers=first + again * (MAX_ROUNDS - 1)); send("dlq", "h", 1, headers=origin("orders", 0, 0, "__connect.errors."))
$ redrive dlq --dry-run --all-copies
| would send 4 letters to orders
>>> watch_cursor()
$ redrive dlq
~ 0 s: OffsetCommit [(1, 2)]
~ 0 s: OffsetCommit [(1, 3)]
~ 0 s: OffsetCommit [(1, 4)]
! dlq is a retry topic. Left out 2 records that process retries itself (see --all-copies).
| sent 2 letters to orders
$ consume orders -o 2
| g
| h

## A partition that can't be read spoils only its own letters
>>> topic("jobs", 3); topic("copy")
>>> for index in range(3):
...     await send("jobs", [f"{index}a", f"{index}b"], index)
>>> for index, offset in ((0, 0), (1, 0), (2, 0), (1, 1), (2, 1)):
...     await send("dlq", [None], headers=share("jobs", index, offset))
>>> def of_jobs(asked):
...     return asked.topics[0].name == "jobs" and asked.topics[0].partitions[0].timestamp == -2
>>> def watch_reads():
...     watch("ListOffsets", lambda asked: sorted(part.partition_index for part in asked.topics[0].partitions), when=of_jobs)
>>> refuse("ListOffsets", "TOPIC_AUTHORIZATION_FAILED", {"partition_index": 2}, when=of_jobs); watch_reads()
$ redrive dlq --dry-run
~ 0 s: ListOffsets [0, 1, 2]
~ 0 s: ListOffsets [0]
~ 0 s: ListOffsets [0]
~ 0 s: ListOffsets [1]
~ 0 s: ListOffsets [1]
~ 0 s: ListOffsets [2]
~ 0 s: ListOffsets [2]
~ 0 s: ListOffsets [2]
! walrusmq redrive: offset 2 of dlq-0 can't be sent back: finding an offset of jobs-2: TOPIC_AUTHORIZATION_FAILED (the broker's ACLs don't allow this). The next run begins there
| would send 2 letters to jobs
= exit 1
# A record takes 402 bytes, so the oldest ones are dropped and read again.
>>> limit("redrive.original_records.MAX_KEPT_BYTES", 804); watch_reads()
>>> send("dlq", [None], 1, headers=share("jobs", 0, 1)); send("dlq", [None], 1, headers=share("jobs", 0, 9))
>>> send("dlq", [None], 1, headers=share("jobs", 0, 1)); send("dlq", [None], 1, headers=share("jobs", 2, 1))
$ redrive dlq --dry-run --skip --all-copies
~ 0 s: ListOffsets [0, 1, 2]
~ 0 s: ListOffsets [0, 1, 2]
~ 0 s: ListOffsets [0]
~ 0 s: ListOffsets [0]
~ 0 s: ListOffsets [0]
~ 0 s: ListOffsets [1, 2]
~ 0 s: ListOffsets [1, 2]
~ 0 s: ListOffsets [0]
! offset 1 of dlq-1 can't be sent back: it has no copy of its record, and offset 9 of jobs-0 is gone
~ 0 s: ListOffsets [0]
~ 0 s: ListOffsets [0]
| would send 8 letters to jobs, passing over 1
