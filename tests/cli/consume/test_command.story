# `walrusmq consume`, alone and in a consumer group. (medium)
>>> start(group_initial_rebalance_delay_ms=0); topic("t"); topic("wide", 2)
>>> send("t", "ab", ago_s=7200); send("t", "cd", ago_s=3600); send("t", "ef")

## Reading begins at the latest of the places that are named
$ consume t -n 2
| a
| b
$ consume t -o 4
| e
| f
$ consume t -o 6
$ consume t -o 7
! walrusmq consume: there is no offset 7: the end is at offset 6
= exit 1
$ consume t -o 9223372036854775807
! walrusmq consume: there is no offset 9223372036854775807: the end is at offset 6
= exit 1
$ consume t -o ' End '
$ consume t -o beginning -n 1
| a
$ consume t -o 0 -n 1
| a
$ consume t -o -1
| f
$ consume t -o -1 --last 2
! With --last and --offset, each partition begins at whichever comes last.
| f
$ consume t -o -3 --last 2
! With --last and --offset, each partition begins at whichever comes last.
| e
| f
$ consume t -o 1 --last 2
! With --last and --offset, each partition begins at whichever comes last.
| e
| f
$ consume t -o 5 --last 2
! With --last and --offset, each partition begins at whichever comes last.
| f
$ consume t --since 1h --last 5 -n 1
! With --since and --last, each partition begins at whichever comes last.
| c
$ consume t --since 2h --until 1h
| a
| b
$ consume t --last 1 --until 30m
| d
$ topics purge t --older-than 1h -y
| purged 2 records from t
! This can't be undone: the cluster has no object store.
$ consume t -o 1 -n 1
! t-0 begins at offset 2, not 1.
| c
$ consume t -o 2 -n 1
| c
>>> send("wide", "g"); send("wide", "hij", 1)
$ consume wide -o 2
| j
$ consume t wide -p 1 -n 1
! There is no partition 1 in t, so nothing is read there.
| h
$ consume t wide -p 2
! walrusmq consume: there is no partition 2: `walrusmq topics describe t -b 127.0.0.1:19091` shows them
= exit 1
$ consume t missing
! walrusmq consume: there is no topic missing: `walrusmq topics list -b 127.0.0.1:19091` shows them
= exit 1
>>> show_settings(Consumer)
$ consume t --rack east --uncommitted --since now -n 1 --follow
~ Consumer(auto_offset_reset=datetime.datetime(2026, 1, 31, 12, 0, tzinfo=datetime.timezone.utc), isolation_level='read_uncommitted', rack='east')
| e

## A record is printed for people, for pipes or as asked
>>> send("wide", [("k\n", "é\x1b\x7f\u2028"), (None, None), (b"\xff", b"")], headers=[("h", b"\xfe"), ("i", None)])
>>> admin.alter_configs("wide", {"message.timestamp.after.max.ms": str(2**63 - 1)}); send("wide", "x", timestamp_ms=2**62)
% consume wide
| 0:0  k\n  é\x1b\x7f\u2028  h=\xfe,i=
| 0:1  null  h=\xfe,i=
| 0:2  \xff    h=\xfe,i=
| 0:3  x
$ consume wide --json
| {"topic": "wide", "partition": 0, "offset": 0, "timestamp": 1769860800000, "key": "k\n", "value": "é\u001b\u007f\u2028", "headers": [{"name": "h", "value_base64": "/g=="}, {"name": "i", "value": null}]}
| {"topic": "wide", "partition": 0, "offset": 1, "timestamp": 1769860800000, "key": null, "value": null, "headers": [{"name": "h", "value_base64": "/g=="}, {"name": "i", "value": null}]}
| {"topic": "wide", "partition": 0, "offset": 2, "timestamp": 1769860800000, "key_base64": "/w==", "value": "", "headers": [{"name": "h", "value_base64": "/g=="}, {"name": "i", "value": null}]}
| {"topic": "wide", "partition": 0, "offset": 3, "timestamp": 4611686018427387904, "key": null, "value": "x"}
% consume wide --format '{key}|{value}|{headers}|{time}'
| k\n|é\x1b\x7f\u2028|h=\xfe,i=|2026-01-31T12:00:00.000+00:00
| ||h=\xfe,i=|2026-01-31T12:00:00.000+00:00
| \xff||h=\xfe,i=|2026-01-31T12:00:00.000+00:00
| |x||4611686018427387904
$ consume wide --format '%t %p %o %T %k {%s} %v %h 100%%\n' --json -n 1
! --json has no effect with --format.
| wide 0 0 1769860800000 k
|  {é<1b><7f><2028>} é<1b><7f><2028> h=\xfe,i= 100%
$ consume t --format '%s {value}' -n 1
| %s a
$ consume t --format json --json -n 1
| {"topic": "t", "partition": 0, "offset": 0, "timestamp": 1769853600000, "key": null, "value": "a"}
$ consume t --format 'no fields' -n 1 --raw --registry-user ada
! The registry's options have no effect with --raw.
| no fields
$ consume t --format '{timestamp:c}'
! walrusmq consume: '{timestamp:c}' isn't a format: put topic, partition, offset, timestamp, time, key, value, headers in braces
= exit 1
>>> setenv("NO_COLOR", "")
% consume wide -n 2
| <1b>[2m0:0<1b>[0m  <1b>[36mk\n<1b>[0m  é\x1b\x7f\u2028  <1b>[32mh=\xfe,i=<1b>[0m
| <1b>[2m0:1<1b>[0m  <1b>[2mnull<1b>[0m  <1b>[32mh=\xfe,i=<1b>[0m

## A filter says why it may have found too little
>>> send("wide", [("k", "1"), (b"\x00\x00\x00\x07", "2"), ('{"a":1}', "3"), (b"\xff" * 41, "4"), ("a\tb", "5")])
>>> send("wide", [("k", "6")], headers=[("h", b"1"), ("i", b"2")]); send("wide", [(None, "7"), ("", "8")], headers=[("h", b"2")])
$ consume wide -k k -n 1
| 1
$ consume wide -k k --last 3
| 6
! The search covered only the last 3 records of each partition. To search all, leave out --last.
$ consume wide -k k --last 6 -H h
| 6
! The search covered only the last 6 records of each partition. To search all, leave out --last.
$ consume wide -H h --last 2
| 7
| 8
$ consume wide -H h=2
| 7
| 8
$ consume wide -H h -H i=1
$ consume wide -H h=1 -H i --raw
| 6
$ consume wide -k 7
| 2
$ consume wide -k AAAABw==
| 2
$ consume wide -k 'a\tb'
| 5
$ consume wide -k ''
| 8
$ consume wide -k 2
! No key matches. Some aren't text, such as \xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff. Give such a key in that form, or add --schema-registry if it has a schema.
$ consume wide -k '{"a": 1}' -o 4
! No record matches. Spaces count in a key without a schema: --find ignores them.
$ consume wide -k '{"a":1}'
| 3
$ consume wide --find '"A": 1' -k '{"a":1}'
| 3
>>> show_bar()
% consume wide -k k --format '{value}'
~ bar: read 8 records (8 of 8)
| 1
| 6
~ no bar

## A time window includes latecomers, unless the times are said to be in order
$ consume t --until 1h
| a
| b
$ consume t --until now
| a
| b
| c
| d
>>> send("wide", "a", ago_s=60); send("wide", "b"); send("wide", "c", ago_s=60); send("wide", "defghijklmno")
>>> send("wide", "k", 1, ago_s=60); send("wide", "lmn", 1)
$ consume wide --until 1s -p 0 --find c
| c
>>> before("Fetch", lambda: sleep(0.6))
$ consume wide --until 1s -p 0
| a
| c
$ consume wide --until 1s -p 0 --in-order
| a
$ consume wide --until 1s -p 0 --last 1
| a
| c
$ consume wide --until 1s -p 0 -o 2
| c
$ consume wide --until 1s -p 1 -p 0 --in-order
| a
| k
$ consume wide -p 1 -p 7
! walrusmq consume: there is no partition 7: `walrusmq topics describe wide -b 127.0.0.1:19091` shows them
= exit 1
$ consume wide --in-order
! walrusmq consume: --in-order needs --until (see `walrusmq consume --help`)
= exit 2

## An open transaction is named if it holds records back
>>> _ = await transaction("till", ("t", 0), ("wide", 1))
$ consume t wide --last 1
| f
! An open transaction holds back records of t-0, wide-1: see `walrusmq transactions list -b 127.0.0.1:19091`.
$ consume t --last 1 --uncommitted
| t
$ consume t --last 1 -n 5
| f
$ consume t --last 1 --until now
| d
>>> before("ListOffsets", lambda: sleep(9), when=lambda asked: asked.isolation_level == 0)
$ consume t -o 5
| f
= after 2 s
>>> before("Fetch", lambda: send("wide", "late"), times=1); send("wide", "x")
$ consume wide -p 0
| x

## Following takes new records and new partitions until a signal
>>> later(1, lambda: send("t", "g")); later(1, lambda: admin.add_partitions("t", 2)); later(2, lambda: send("t", "hi", 1))
$ consume t -f --last 0 -n 3
| g
| h
| i
= after 5 s
>>> interrupt(1)
$ consume t -f -o 6 -p 0
| g
= after 1 s
>>> interrupt(1); before("Fetch", lambda: sleep(5))
$ consume t
= exit 130 after 1 s
>>> interrupt(1, 15); before("Fetch", lambda: sleep(5))
$ consume t
= exit 143 after 1 s
>>> send("wide", "x", 1); leaderless("wide", 1, times=4)
$ consume wide -f -n 1
! walrusmq consume: can't read wide-1: the leader is down (see `walrusmq nodes -b 127.0.0.1:19091`)
| x

## What can't be read is reported, and the rest is printed
>>> send("wide", "x"); send("wide", "y", 1); leaderless("wide", 0)
$ consume wide
! walrusmq consume: can't read wide-0: the leader is down (see `walrusmq nodes -b 127.0.0.1:19091`)
| y
= exit 1
>>> leaderless("wide", 0)
$ consume wide -g billing
! walrusmq consume: can't read wide-0: the leader is down (see `walrusmq nodes -b 127.0.0.1:19091`)
! walrusmq consume: a group can't skip partitions: read the others without --group, or wait with --follow
= exit 1
$ rollover t
| t/0: node 1 leads segment 2
>>> send("t", "g")
>>> def stuck(**segment):
...     before("Fetch", lambda: sleep(0.4))
...     edit("Fetch", lambda response: [put(part, records=b"") for part in parts(response, "records") if part.records and bytes(part.records)[7] < 6])
...     alter("DescribeTopicPartitions", {"segment_id": 1}, **segment)
>>> stuck(members=[2])
$ consume t
! walrusmq consume: can't read offsets 0 to 5 of t-0: node 2 is down (see `walrusmq nodes -b 127.0.0.1:19091`)
| g
= exit 1 after 2 s
>>> stuck(members=[2, 3])
$ consume t -o 5
! walrusmq consume: can't read offset 5 of t-0: node 2 and node 3 are down (see `walrusmq nodes -b 127.0.0.1:19091`)
| g
= exit 1 after 2 s
>>> stuck(members=[2])
$ consume t -g billing
! walrusmq consume: can't read offsets 0 to 5 of t-0: node 2 is down (see `walrusmq nodes -b 127.0.0.1:19091`)
= exit 1 after 2 s
>>> stuck(members=[2]); interrupt(5)
$ consume t -f
! walrusmq consume: can't read offsets 0 to 5 of t-0: node 2 is down (see `walrusmq nodes -b 127.0.0.1:19091`)
= after 5 s
>>> stuck(members=[2], is_stored=True); limit("consume.command.STORE_WAIT_S", 5)
$ consume t
! walrusmq consume: can't read offsets 0 to 5 of t-0: the object store is slow, or can't be read (see `walrusmq doctor -b 127.0.0.1:19091`)
| g
= exit 1 after 8 s
>>> stuck(members=[]); interrupt(3)
$ consume t -f
! walrusmq consume: can't read offsets 0 to 5 of t-0: the object store is slow, or can't be read (see `walrusmq doctor -b 127.0.0.1:19091`)
= after 3 s
>>> stuck(members=[1, 2]); interrupt(3)
$ consume t -f
= after 3 s
>>> stuck(members=[2]); lose("DescribeTopicPartitions", "version", after=1); interrupt(7)
$ consume t -f
! walrusmq consume: can't read offsets 0 to 5 of t-0: node 2 is down (see `walrusmq nodes -b 127.0.0.1:19091`)
= after 7 s

## A group commits what has been printed
$ consume t -g billing -n 2 --from-beginning
| a
| b
>>> offsets("billing"); show_settings(Consumer)
| t-0@2
$ consume t -g billing -n 1 --from-beginning
! --from-beginning has no effect where the group has offsets: `walrusmq groups reset billing --to earliest -b 127.0.0.1:19091` moves them.
~ Consumer('t', assignors=('cooperative-sticky', 'sticky', 'range', 'roundrobin'), auto_offset_reset='earliest', enable_auto_commit=False, group='billing', isolation_level='read_committed', rack=None, unreachable_timeout_ms=30000)
| c
$ consume wide -g billing --from-beginning
~ Consumer('wide', assignors=('cooperative-sticky', 'sticky', 'range', 'roundrobin'), auto_offset_reset='earliest', enable_auto_commit=False, group='billing', isolation_level='read_committed', rack=None, unreachable_timeout_ms=30000)
$ consume t -g billing --format '{timestamp:c}'
~ Consumer('t', assignors=('cooperative-sticky', 'sticky', 'range', 'roundrobin'), auto_offset_reset='earliest', enable_auto_commit=False, group='billing', isolation_level='read_committed', rack=None, unreachable_timeout_ms=30000)
! walrusmq consume: '{timestamp:c}' isn't a format: put topic, partition, offset, timestamp, time, key, value, headers in braces
= exit 1
>>> offsets("billing")
| t-0@3 wide-0@0 wide-1@0
>>> refuse("OffsetCommit", "GROUP_AUTHORIZATION_FAILED"); commit("billing", t=[0])
$ consume t -g billing -n 1 --from-beginning
~ Consumer('t', assignors=('cooperative-sticky', 'sticky', 'range', 'roundrobin'), auto_offset_reset='earliest', enable_auto_commit=False, group='billing', isolation_level='read_committed', rack=None, unreachable_timeout_ms=30000)
| a
! walrusmq consume: couldn't commit, so group billing may get some records again: committing for group billing in t-0: GROUP_AUTHORIZATION_FAILED (the broker's ACLs don't allow this)
= exit 1
>>> commit("billing", t=[5]); interrupt(11); later(6, lambda: send("t", "g"))
>>> watch("OffsetCommit", lambda asked: [part.committed_offset for part in parts(asked, "committed_offset")])
$ consume t -g billing -f
~ Consumer('t', assignors=('cooperative-sticky', 'sticky', 'range', 'roundrobin'), auto_offset_reset='earliest', enable_auto_commit=False, group='billing', isolation_level='read_committed', rack=None)
| f
~ 5 s: OffsetCommit [6]
| g
~ 10 s: OffsetCommit [7]
= after 11 s
>>> send("t", "h"); refuse("OffsetCommit", "GROUP_AUTHORIZATION_FAILED", times=1); interrupt(6)
$ consume t -g billing -f
~ Consumer('t', assignors=('cooperative-sticky', 'sticky', 'range', 'roundrobin'), auto_offset_reset='earliest', enable_auto_commit=False, group='billing', isolation_level='read_committed', rack=None)
| h
! couldn't commit, so group billing may get some records again: committing for group billing in t-0: GROUP_AUTHORIZATION_FAILED (the broker's ACLs don't allow this)
= after 6 s

## A group commits only what the reader of a pipe has taken
>>> def watch_commits():
...     watch("OffsetCommit", lambda asked: [part.committed_offset for part in parts(asked, "committed_offset")])
>>> watch_commits(); reader((1, 3), (5, 1), (5, 0)); interrupt(10.2)
$ consume t -g billing -f
| a
| b(no newline)
~ 5 s: OffsetCommit [1]
|
~ 10 s: OffsetCommit [2]
! walrusmq consume: the pipe closed early, so group billing gets records again: --max N takes only some
= exit 141 after 11 s
>>> commit("billing", t=[0]); reader((0.5, 2))
$ consume t -g billing
| a
! walrusmq consume: the pipe closed early, so group billing gets records again: --max N takes only some
= exit 141
>>> offsets("billing"); reader((0.5, 4))
| t-0@0
$ consume t -g billing -n 2
| a
| b
>>> offsets("billing"); reader((2, 100))
| t-0@2
$ consume t -g billing -f
| c
| d
| e
| f
! walrusmq consume: the pipe closed early, so group billing gets records again: --max N takes only some
= exit 141 after 2 s
>>> offsets("billing"); reader((9, 0))
| t-0@2
$ consume t -g billing -n 1
! walrusmq consume: the pipe closed early, so group billing gets records again: --max N takes only some
= exit 141 after 9 s
>>> offsets("billing"); reader((70, 0))
| t-0@2
$ consume t -g billing -n 1
! walrusmq consume: nothing has read the pipe for 60 s, so group billing gets the unread records again
= exit 1 after 61 s
>>> offsets("billing"); reader((20, 1), (50, 1), (1, 0))
| t-0@2
$ consume t -g billing -n 1
| c
= after 70 s
>>> offsets("billing"); reader((1, 0))
| t-0@3
$ consume wide -g billing -f
= exit 141 after 1 s
>>> reader((0, 0))
$ consume t
= exit 141
# Before another member gets a partition, only what was read counts.
>>> watch_commits(); reader((0.5, 4), (9, 0)); later(1, lambda: member("pair", "t", group_protocol="classic", client_id="a")); interrupt(4.5)
$ consume t -g pair -f
| a
| b
~ 5 s: OffsetCommit [2]
= after 5 s
