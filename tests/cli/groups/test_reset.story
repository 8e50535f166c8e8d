# `walrusmq groups reset`. (medium)
>>> start(group_initial_rebalance_delay_ms=0); topic("orders", 2); topic("audit")
>>> send("orders", "ab", ago_s=7200); send("orders", "cde", ago_s=60); send("orders", "f", 1); send("audit", "gh")

## A group moves to a place, an offset or a time
$ groups reset billing
! walrusmq groups reset: give either --to or --by (see `walrusmq groups reset --help`)
= exit 2
$ groups reset billing --to end --by 1
! walrusmq groups reset: give either --to or --by (see `walrusmq groups reset --help`)
= exit 2
$ groups reset billing --to soon
! walrusmq groups reset: invalid value for '--to': 'soon' isn't earliest, latest, an offset or a time like 10m (see `walrusmq groups reset --help`)
= exit 2
$ groups reset billing --to 99999999999999999999
! walrusmq groups reset: invalid value for '--to': '99999999999999999999' isn't earliest, latest, an offset or a time like 10m (see `walrusmq groups reset --help`)
= exit 2
$ groups reset billing --to end
! walrusmq groups reset: group billing has read nothing yet: name a topic with --topic
= exit 1
$ groups reset billing -t orders --to ' Oldest ' -n --wait 3
! --wait has no effect without --live.
! There is no group billing, so the reset creates it. `walrusmq groups list -b 127.0.0.1:19091` shows the others.
| TOPIC   PARTITION  BEFORE  AFTER
| orders  0          -       0
| orders  1          -       0
! Nothing was changed.
$ groups reset billing -t orders --to 1 --json
! There is no group billing, so the reset creates it. `walrusmq groups list -b 127.0.0.1:19091` shows the others.
| (indented) {"group": "billing", "dry_run": false, "partitions": [{"topic": "orders", "partition": 0, "before": null, "after": 1}, {"topic": "orders", "partition": 1, "before": null, "after": 1}]}
$ groups reset biling -t orders --to 0
! There is no group biling, so the reset creates it. `walrusmq groups list -b 127.0.0.1:19091` shows the others.
| TOPIC   PARTITION  BEFORE  AFTER
| orders  0          -       0
| orders  1          -       0
$ groups reset billing --by 1 -n
! A move by 1 is out of range in orders-1: the nearest offset is used.
! This skips up to 1 unread record, in orders-0. `walrusmq groups skip billing -b 127.0.0.1:19091` skips one bad record, and keeps it.
| TOPIC   PARTITION  BEFORE  AFTER
| orders  0          1       2
| orders  1          1       1
! Nothing was changed.
$ groups reset billing --to 5 -n
! Offset 5 is out of range in orders-1: the nearest offset is used.
! This skips up to 4 unread records, in orders-0. `walrusmq groups skip billing -b 127.0.0.1:19091` skips one bad record, and keeps it.
| TOPIC   PARTITION  BEFORE  AFTER
| orders  0          1       5
| orders  1          1       1
! Nothing was changed.
$ groups reset billing --to 5
! Offset 5 is out of range in orders-1: the nearest offset is used.
! This skips up to 4 unread records, in orders-0. `walrusmq groups skip billing -b 127.0.0.1:19091` skips one bad record, and keeps it.
| TOPIC   PARTITION  BEFORE  AFTER
| orders  0          1       5
| orders  1          1       1
! To undo this, run `walrusmq groups reset billing --offsets orders:0=1 -b 127.0.0.1:19091`.
$ groups reset billing --to 1h -p 0
| TOPIC   PARTITION  BEFORE  AFTER
| orders  0          5       2
! To undo this, run `walrusmq groups reset billing --offsets orders:0=5 -b 127.0.0.1:19091`.
$ groups reset billing -t audit --to latest -n --json
! Group billing has no offsets in audit, only in orders.
| (indented) {"group": "billing", "dry_run": true, "partitions": [{"topic": "audit", "partition": 0, "before": null, "after": 2}]}
$ groups reset billing -t orders:1 -t 'orders:0, 1' -t audit --to 2 --only-back
! Offset 2 is out of range in orders-1: the nearest offset is used.
| TOPIC   PARTITION  BEFORE  AFTER
| orders  0          2       2
| orders  1          1       1
$ groups reset billing -t orders:1 -t audit --to 0
! Group billing has no offsets in audit, only in orders.
| TOPIC   PARTITION  BEFORE  AFTER
| audit   0          -       0
| orders  1          1       0
! To undo this where the group had an offset, run `walrusmq groups reset billing --offsets orders:1=1 -b 127.0.0.1:19091`.
>>> offsets("billing")
| audit-0@0 orders-0@2 orders-1@0
$ groups reset billing -p 0 --to 0
! walrusmq groups reset: group billing reads audit, orders: name the partition's topic with --topic
= exit 1
$ groups reset billing -t orders:1 -p 0 --to 0
! walrusmq groups reset: name partitions either as in --topic orders:0,1 or with --partition (see `walrusmq groups reset --help`)
= exit 2
$ groups reset billing -t orders:x --to 0
! walrusmq groups reset: name partitions either as in --topic orders:0,1 or with --partition (see `walrusmq groups reset --help`)
= exit 2
$ groups reset billing -t audit --to 2026-01-31T13:00
! Warning: that time is 1h in the future, so it means the end. A time without a zone is local: add Z for UTC.
! This skips up to 2 unread records, in audit-0. `walrusmq groups skip billing -b 127.0.0.1:19091` skips one bad record, and keeps it.
! walrusmq groups reset: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
$ groups reset billing -t audit --to 3
! Offset 3 is out of range in audit-0: the nearest offset is used.
! Warning: no partition has offset 3, so it means the end: use --to latest for that.
! This skips up to 2 unread records, in audit-0. `walrusmq groups skip billing -b 127.0.0.1:19091` skips one bad record, and keeps it.
! walrusmq groups reset: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
$ groups reset billing -t orders:0 --to 30s -n
! This skips up to 3 unread records, in orders-0. `walrusmq groups skip billing -b 127.0.0.1:19091` skips one bad record, and keeps it.
| TOPIC   PARTITION  BEFORE  AFTER
| orders  0          2       5
! Nothing was changed.
$ groups reset billing -t audit --to 12:00 --share
! walrusmq groups reset: billing is a consumer group: choose another name, or delete it
= exit 1
$ groups reset billing -t audit --to 2026-01-31T12:00:01 -n
! Warning: that time is 1s in the future, so it means the end. A time without a zone is local: add Z for UTC.
! This skips up to 2 unread records, in audit-0. `walrusmq groups skip billing -b 127.0.0.1:19091` skips one bad record, and keeps it.
| TOPIC  PARTITION  BEFORE  AFTER
| audit  0          0       2
! Nothing was changed.
$ groups reset billing -t audit --to now -n
| TOPIC  PARTITION  BEFORE  AFTER
| audit  0          0       0
! Nothing was changed.
$ groups reset new -t audit --to 0 --only-back
| TOPIC  PARTITION  BEFORE  AFTER
# A number beyond all offsets may be a timestamp, in any unit.
$ groups reset billing -t orders:0 --to 999999999 -n
! Offset 999999999 is out of range in orders-0: the nearest offset is used.
! Warning: no partition has offset 999999999, so it means the end: use --to latest for that.
! This skips up to 3 unread records, in orders-0. `walrusmq groups skip billing -b 127.0.0.1:19091` skips one bad record, and keeps it.
| TOPIC   PARTITION  BEFORE  AFTER
| orders  0          2       5
! Nothing was changed.
$ groups reset billing -t orders:0 --to 1000000000 -n
! No partition has offset 1000000000, so it is taken as a timestamp: 2001-09-09 01:46:40 UTC.
| TOPIC   PARTITION  BEFORE  AFTER
| orders  0          2       0
! Nothing was changed.
$ groups reset billing -t orders:0 --to 1769860740000 -n
! No partition has offset 1769860740000, so it is taken as a timestamp: 2026-01-31 11:59:00 UTC.
| TOPIC   PARTITION  BEFORE  AFTER
| orders  0          2       2
! Nothing was changed.
$ groups reset billing -t orders:0 --to 1769860740001000000 -n
! No partition has offset 1769860740001000000, so it is taken as a timestamp: 2026-01-31 11:59:00 UTC.
! This skips up to 3 unread records, in orders-0. `walrusmq groups skip billing -b 127.0.0.1:19091` skips one bad record, and keeps it.
| TOPIC   PARTITION  BEFORE  AFTER
| orders  0          2       5
! Nothing was changed.
$ groups reset billing -t orders:0 --to 1801396800 -n
! No partition has offset 1801396800, so it is taken as a timestamp: 2027-01-31 12:00:00 UTC.
! Warning: that time is 365d in the future, so it means the end. A time without a zone is local: add Z for UTC.
! This skips up to 3 unread records, in orders-0. `walrusmq groups skip billing -b 127.0.0.1:19091` skips one bad record, and keeps it.
| TOPIC   PARTITION  BEFORE  AFTER
| orders  0          2       5
! Nothing was changed.
$ groups reset billing -t orders:0 --to 1801396801 -n
! Offset 1801396801 is out of range in orders-0: the nearest offset is used.
! Warning: no partition has offset 1801396801, so it means the end: use --to latest for that.
! This skips up to 3 unread records, in orders-0. `walrusmq groups skip billing -b 127.0.0.1:19091` skips one bad record, and keeps it.
| TOPIC   PARTITION  BEFORE  AFTER
| orders  0          2       5
! Nothing was changed.
>>> alter("ListOffsets", offset=1769860740, when=lambda asked: asked.topics[0].partitions[0].timestamp == -1)
$ groups reset billing -t orders:0 --to 1769860740 -n
! This skips up to 1,769,860,738 unread records, in orders-0. `walrusmq groups skip billing -b 127.0.0.1:19091` skips one bad record, and keeps it.
| TOPIC   PARTITION  BEFORE  AFTER
| orders  0          2       1769860740
! Nothing was changed.
>>> lose("DescribeGroups", "version")
$ groups reset billing -t audit --to 0
| TOPIC  PARTITION  BEFORE  AFTER
| audit  0          0       0
>>> refuse("OffsetCommit", "GROUP_AUTHORIZATION_FAILED")
$ groups reset billing -t audit --to 0
! walrusmq groups reset: committing for group billing in audit-0: GROUP_AUTHORIZATION_FAILED (the broker's ACLs don't allow this)
= exit 1

## A reset to a place that exists needs no yes, and says what it skips
>>> commit("billing", orders=[0, 0]); sleep(1)
$ groups reset billing --by 1
! This skips up to 2 unread records, in orders-0, orders-1. `walrusmq groups skip billing -b 127.0.0.1:19091` skips one bad record, and keeps it.
| TOPIC   PARTITION  BEFORE  AFTER
| orders  0          0       1
| orders  1          0       1
! To undo this, run `walrusmq groups reset billing --offsets orders:0=0,1=0 -b 127.0.0.1:19091`.
$ groups reset billing --to 1h
! This skips up to 1 unread record, in orders-0. `walrusmq groups skip billing -b 127.0.0.1:19091` skips one bad record, and keeps it.
| TOPIC   PARTITION  BEFORE  AFTER
| orders  0          1       2
| orders  1          1       0
! To undo this, run `walrusmq groups reset billing --offsets orders:0=1,1=1 -b 127.0.0.1:19091`.
$ groups reset billing --to now
! This skips up to 4 unread records, in orders-0, orders-1. `walrusmq groups skip billing -b 127.0.0.1:19091` skips one bad record, and keeps it.
| TOPIC   PARTITION  BEFORE  AFTER
| orders  0          2       5
| orders  1          0       1
! To undo this, run `walrusmq groups reset billing --offsets orders:0=2,1=0 -b 127.0.0.1:19091`.
$ groups reset billing --to 2026-01-31T13:00
| TOPIC   PARTITION  BEFORE  AFTER
| orders  0          5       5
| orders  1          1       1

## A group moves by some records, within its partitions
>>> commit("billing", orders=[3])
$ groups reset billing --by -1
! The group has no offset in orders-1, so nothing moves there.
| TOPIC   PARTITION  BEFORE  AFTER
| orders  0          3       2
! To undo this, run `walrusmq groups reset billing --offsets orders:0=3 -b 127.0.0.1:19091`.
$ groups reset billing --by 0 -p 0
| TOPIC   PARTITION  BEFORE  AFTER
| orders  0          2       2
$ groups reset billing --by 1 -t orders:0,1
! walrusmq groups reset: the group has no offset in orders-1 to move from: use --to
= exit 1
$ groups reset billing --by 1 -t audit
! walrusmq groups reset: the group has no offset in audit-0 to move from: use --to
= exit 1
$ groups reset billing --by 4 -p 0
! A move by 4 is out of range in orders-0: the nearest offset is used.
! This skips up to 3 unread records, in orders-0. `walrusmq groups skip billing -b 127.0.0.1:19091` skips one bad record, and keeps it.
| TOPIC   PARTITION  BEFORE  AFTER
| orders  0          2       5
! To undo this, run `walrusmq groups reset billing --offsets orders:0=2 -b 127.0.0.1:19091`.
$ groups reset billing --by -6 -p 0
! A move by -6 is out of range in orders-0: the nearest offset is used.
| TOPIC   PARTITION  BEFORE  AFTER
| orders  0          5       0
! To undo this, run `walrusmq groups reset billing --offsets orders:0=5 -b 127.0.0.1:19091`.
$ topics purge orders --older-than 1h -y
! Group billing hasn't read all that goes from orders-0, and skips that.
| purged 2 records from orders
! This can't be undone: the cluster has no object store.
$ groups reset billing --by -1 -p 0 -n
! A move by -1 is out of range in orders-0: the nearest offset is used.
| TOPIC   PARTITION  BEFORE  AFTER
| orders  0          2       2
! Nothing was changed.
$ groups reset billing --to 1 -p 0 -n
! Offset 1 is out of range in orders-0: the nearest offset is used.
| TOPIC   PARTITION  BEFORE  AFTER
| orders  0          2       2
! Nothing was changed.
# A move forward counts from the next record, which may be aborted.
>>> _ = await transaction("a", ("audit", 0), end="commit"); _ = await transaction("b", ("audit", 0), values="xy", end="abort")
>>> send("audit", "z"); commit("archive", audit=[3])
$ groups reset archive --by 1 -n
! Offset 4 of audit-0 is an aborted record. If the group reads only committed records, its next is at 7: --to 8 skips it.
! This skips up to 2 unread records, in audit-0. `walrusmq groups skip archive -b 127.0.0.1:19091` skips one bad record, and keeps it.
| TOPIC  PARTITION  BEFORE  AFTER
| audit  0          3       5
! Nothing was changed.
$ groups reset archive --by 3 -n
! Offset 4 of audit-0 is an aborted record. If the group reads only committed records, its next is at 7: --to 8 skips it.
! This skips up to 4 unread records, in audit-0. `walrusmq groups skip archive -b 127.0.0.1:19091` skips one bad record, and keeps it.
| TOPIC  PARTITION  BEFORE  AFTER
| audit  0          3       7
! Nothing was changed.
$ groups reset archive --by 4 -n
! This skips up to 5 unread records, in audit-0. `walrusmq groups skip archive -b 127.0.0.1:19091` skips one bad record, and keeps it.
| TOPIC  PARTITION  BEFORE  AFTER
| audit  0          3       8
! Nothing was changed.
$ groups reset archive --by 0 -n
| TOPIC  PARTITION  BEFORE  AFTER
| audit  0          3       3
! Nothing was changed.

## A share group is reset too
$ groups reset workers -t orders --to 1 --share
! There is no group workers, so the reset creates it. `walrusmq groups list -b 127.0.0.1:19091` shows the others.
| TOPIC   PARTITION  BEFORE  AFTER
| orders  0          -       1
| orders  1          -       1
$ groups reset workers --by -1 --live
! --live has no effect on a share group: its members must be stopped.
| TOPIC   PARTITION  BEFORE  AFTER
| orders  0          1       0
| orders  1          1       0
! To undo this, run `walrusmq groups reset workers --offsets orders:0=1,1=1 -b 127.0.0.1:19091`.
$ groups reset workers --to end -n
! This skips up to 6 unread records, in orders-0, orders-1.
| TOPIC   PARTITION  BEFORE  AFTER
| orders  0          0       5
| orders  1          0       1
! Nothing was changed.
$ groups describe workers
| workers: Empty, 0 members, backlog 6, 0 in flight, 2h behind
| protocol: share
| TOPIC   PARTITION  START  BACKLOG  IN FLIGHT  MEMBERS
| orders  0          0      5        0          0
| orders  1          0      1        0          0

## A live reset waits for the members
>>> one = await member("billing", "orders", group_protocol="classic", heartbeat_interval_ms=100)
$ groups reset billing -t orders --to 1
! walrusmq groups reset: resetting group billing: stop the group's members first, or add --live
= exit 1
$ groups reset billing -t orders:0 --to 1 --live -n
! Warning: the group has no offset in orders-1. There, its members begin anew at auto.offset.reset, and may skip records: first give it offsets there.
| TOPIC   PARTITION  BEFORE  AFTER
| orders  0          -       1
! Nothing was changed.
>>> offsets("billing"); lose("DescribeCluster", "version")
|
$ groups reset billing -t orders:0 --to 1 --live --wait 0 --yes
! Warning: the group has no offset in orders-1. There, its members begin anew at auto.offset.reset, and may skip records: first give it offsets there.
! The members' libraries weren't checked: DescribeCluster failed (version)
| TOPIC   PARTITION  BEFORE  AFTER
| orders  0          -       1
>>> async def stale(_):
...     return [type("Client", (), {"client_id": name, "library": library}) for name, library in libraries]
>>> libraries = [("app", "platformatic-kafka"), ("other", "platformatic-kafka"), ("admin", None)]
>>> sleep(0.5); patch.setattr(Admin, "list_clients", stale)
$ groups reset billing -t orders --to 1 --live --wait 0
! Warning: client app uses @platformatic/kafka, which undoes a reset if it is busy: stop it first.
! walrusmq groups reset: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
% groups reset billing -t orders --to 1 --live --wait 0
< y
! Warning: client app uses @platformatic/kafka, which undoes a reset if it is busy: stop it first.
! Cluster: 127.0.0.1:19091
! Reset billing anyway? [y/N]: y
| TOPIC   PARTITION  BEFORE  AFTER
| orders  0          1       1    |
| orders  1          -       1    |
>>> sleep(0.5); libraries = [("app", "walrusmq")]; alter("DescribeGroups", members=[], after=1); watch("DescribeGroups", after=1)
$ groups reset billing --to 1 --live --wait 1
| TOPIC   PARTITION  BEFORE  AFTER
| orders  0          1       1
| orders  1          1       1
! The offsets are set. Waiting up to 1 s for 1 member to join again.
~ 0 s: DescribeGroups
~ 0 s: DescribeGroups
~ 0 s: DescribeGroups
~ 0 s: DescribeGroups
~ 1 s: DescribeGroups
! Only 0 of 1 member came back in 1 s. Restart the consumers that have exited, or that hang in their own code.
= after 1 s
>>> sleep(0.5); alter("DescribeGroups", member_assignment=b"", after=1)
$ groups reset billing --to 1 --live --wait 1
| TOPIC   PARTITION  BEFORE  AFTER
| orders  0          1       1
| orders  1          1       1
! The offsets are set. Waiting up to 1 s for 1 member to join again.
! Only 0 of 1 member came back in 1 s. Restart the consumers that have exited, or that hang in their own code.
= after 1 s
>>> sleep(0.5); alter("OffsetFetch", {"partition_index": 1}, committed_offset=0, after=1)
$ groups reset billing --to 1 --live
| TOPIC   PARTITION  BEFORE  AFTER
| orders  0          1       1
| orders  1          1       1
! The offsets are set. Waiting up to 20 s for 1 member to join again.
! walrusmq groups reset: the reset was undone. A consumer has committed an older offset in orders-1. Stop it, and set the offset again.
= exit 1
>>> refuse("OffsetFetch", "GROUP_AUTHORIZATION_FAILED", after=1)
$ groups reset billing --to 1 --live
| TOPIC   PARTITION  BEFORE  AFTER
| orders  0          1       1
| orders  1          1       1
! The offsets are set. Waiting up to 20 s for 1 member to join again.
! Group billing can't be watched: the offsets of group billing: GROUP_AUTHORIZATION_FAILED (the broker's ACLs don't allow this)
>>> sleep(0.5)
$ groups reset billing --to 0 --live
| TOPIC   PARTITION  BEFORE  AFTER
| orders  0          1       0
| orders  1          1       0
! To undo this, run `walrusmq groups reset billing --live --offsets orders:0=1,1=1 -b 127.0.0.1:19091`.
! The offsets are set. Waiting up to 20 s for 1 member to join again.
! Group billing has 1 member again.
$ groups reset billing -t audit --to 0 --live --only-back
| TOPIC  PARTITION  BEFORE  AFTER
$ groups reset empty -t audit --to 0 --live
! Warning: there is no group empty, so the reset creates it, although --live is for one that runs.
! walrusmq groups reset: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
$ groups reset empty -t audit --to 0 --live --yes
! Warning: there is no group empty, so the reset creates it, although --live is for one that runs.
| TOPIC  PARTITION  BEFORE  AFTER
| audit  0          -       0

## A reset prints the command that undoes it
$ groups reset billing --offsets orders:0=3
! There is no group billing, so the reset creates it. `walrusmq groups list -b 127.0.0.1:19091` shows the others.
| TOPIC   PARTITION  BEFORE  AFTER
| orders  0          -       3
$ groups reset billing -t orders --to latest
! This skips up to 2 unread records, in orders-0. `walrusmq groups skip billing -b 127.0.0.1:19091` skips one bad record, and keeps it.
| TOPIC   PARTITION  BEFORE  AFTER
| orders  0          3       5
| orders  1          -       1
! To undo this where the group had an offset, run `walrusmq groups reset billing --offsets orders:0=3 -b 127.0.0.1:19091`.
$ groups reset billing --offsets audit:0=1 --offsets 'orders:0=3, 1=0'
! Group billing has no offsets in audit, only in orders.
| TOPIC   PARTITION  BEFORE  AFTER
| audit   0          -       1
| orders  0          5       3
| orders  1          1       0
! To undo this where the group had an offset, run `walrusmq groups reset billing --offsets orders:0=5,1=1 -b 127.0.0.1:19091`.
$ groups reset billing --to earliest
| TOPIC   PARTITION  BEFORE  AFTER
| audit   0          1       0
| orders  0          3       0
| orders  1          0       0
! To undo this, run `walrusmq groups reset billing --offsets audit:0=1 --offsets orders:0=3 -b 127.0.0.1:19091`.
$ groups reset billing --offsets audit:0=1 --offsets orders:0=3
! This skips up to 4 unread records, in audit-0, orders-0.
| TOPIC   PARTITION  BEFORE  AFTER
| audit   0          0       1
| orders  0          0       3
! To undo this, run `walrusmq groups reset billing --offsets audit:0=0 --offsets orders:0=0 -b 127.0.0.1:19091`.
$ groups reset billing --offsets audit:0=1 --offsets orders:0=3
| TOPIC   PARTITION  BEFORE  AFTER
| audit   0          1       1
| orders  0          3       3

## Offsets that can't be meant are refused, or put in range
$ groups reset billing --offsets orders
! walrusmq groups reset: invalid value for '--offsets': 'orders' should look like orders:0=17,1=4 (see `walrusmq groups reset --help`)
= exit 2
$ groups reset billing --offsets :0=1
! walrusmq groups reset: invalid value for '--offsets': ':0=1' should look like orders:0=17,1=4 (see `walrusmq groups reset --help`)
= exit 2
$ groups reset billing --offsets orders:0=-1
! walrusmq groups reset: invalid value for '--offsets': 'orders:0=-1' should look like orders:0=17,1=4 (see `walrusmq groups reset --help`)
= exit 2
$ groups reset billing --offsets orders:0=1,0=2
! walrusmq groups reset: invalid value for '--offsets': orders-0 has two offsets (see `walrusmq groups reset --help`)
= exit 2
$ groups reset billing --offsets orders:0=1 --to 2
! walrusmq groups reset: --offsets can't go with --to, --by, --topic or --partition (see `walrusmq groups reset --help`)
= exit 2
$ groups reset billing --offsets orders:7=1
! walrusmq groups reset: orders-7: orders has 2 partitions, numbered from 0
= exit 1
$ groups reset billing --offsets ordres:0=1
! walrusmq groups reset: topic ordres: there is no such topic or partition: `walrusmq topics list -b 127.0.0.1:19091` shows them
= exit 1
$ groups reset billing --offsets orders:0=99
! An offset is out of range in orders-0: the nearest offset is used.
! There is no group billing, so the reset creates it. `walrusmq groups list -b 127.0.0.1:19091` shows the others.
| TOPIC   PARTITION  BEFORE  AFTER
| orders  0          -       5

## The undo of many partitions comes in several words
>>> patch.setattr("walrusmq.cli.groups.reset.OFFSETS_PER_WORD", 1)
$ groups reset billing --offsets orders:0=5,1=1
! There is no group billing, so the reset creates it. `walrusmq groups list -b 127.0.0.1:19091` shows the others.
| TOPIC   PARTITION  BEFORE  AFTER
| orders  0          -       5
| orders  1          -       1
$ groups reset billing --to earliest
| TOPIC   PARTITION  BEFORE  AFTER
| orders  0          5       0
| orders  1          1       0
! To undo this, run `walrusmq groups reset billing --offsets orders:0=5 --offsets orders:1=1 -b 127.0.0.1:19091`.
