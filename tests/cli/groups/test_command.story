# `walrusmq groups`: list, describe and delete. (medium)
>>> start(group_initial_rebalance_delay_ms=0)

## The list has each group's lag in records and in time
$ groups list
! There are no consumer groups.
$ groups list --json
| []
>>> topic("orders", 2); topic("audit"); topic("gone"); send("orders", "abc", ago_s=30); send("orders", "d", 1, ago_s=20)
>>> commit("done", orders=[3, 1]); commit("billing", orders=[1, 0], gone=[0]); admin.delete_topic("gone")
$ groups list
| GROUP    STATE  LAG  TOPICS  BEHIND
| billing  Empty  3    orders  30s
| done     Empty  0    orders  0s
% groups list
| GROUP    STATE  LAG  TOPICS  BEHIND
| billing  Empty  3    orders  30s   |
| done     Empty  0    orders  0s    |
>>> send("audit", "e", ago_s=60); _ = await transaction("till", ("audit", 0), end="commit"); commit("archive", audit=[0])
>>> admin.reset_share_group("workers", {("orders", 0): 2})
$ groups list
| GROUP    STATE  LAG  TOPICS  BEHIND
| archive  Empty  2    audit   1m
| billing  Empty  3    orders  30s
| done     Empty  0    orders  0s
| workers  Empty  1    orders  30s
! The lag of 1 group may be higher: `walrusmq groups describe workers -b 127.0.0.1:19091` says why.
$ groups list --json
| (indented) [{"group": "archive", "state": "Empty", "protocol": "classic", "lag": 2, "lag_seconds": 60, "topics": ["audit"], "unknown_partitions": 0}, {"group": "billing", "state": "Empty", "protocol": "classic", "lag": 3, "lag_seconds": 30, "topics": ["orders"], "unknown_partitions": 0}, {"group": "done", "state": "Empty", "protocol": "classic", "lag": 0, "lag_seconds": 0, "topics": ["orders"], "unknown_partitions": 0}, {"group": "workers", "state": "Empty", "protocol": "share", "lag": 1, "lag_seconds": 30, "topics": ["orders"], "unknown_partitions": 1}]
>>> leaderless("orders", 1)
$ groups list
! The lag leaves out partitions whose leader is down: orders-1
| GROUP    STATE  LAG  TOPICS  BEHIND
| archive  Empty  2    audit   1m
| billing  Empty  2    orders  30s
| done     Empty  -    orders  -
| workers  Empty  1    orders  30s
! The lag of 2 groups may be higher: `walrusmq groups describe GROUP -b 127.0.0.1:19091` says why.
>>> refuse("OffsetFetch", "GROUP_AUTHORIZATION_FAILED", {"group_id": "archive"}); lose("DescribeShareGroupOffsets", "version")
$ groups list --json
! The lag of workers is unknown: DescribeShareGroupOffsets failed (version)
! The lag of archive is unknown: the offsets of group archive: GROUP_AUTHORIZATION_FAILED (the broker's ACLs don't allow this)
| (indented) [{"group": "archive", "state": "Empty", "protocol": "classic", "lag": null, "lag_seconds": null, "topics": [], "unknown_partitions": null}, {"group": "billing", "state": "Empty", "protocol": "classic", "lag": 3, "lag_seconds": 30, "topics": ["orders"], "unknown_partitions": 0}, {"group": "done", "state": "Empty", "protocol": "classic", "lag": 0, "lag_seconds": 0, "topics": ["orders"], "unknown_partitions": 0}, {"group": "workers", "state": "Empty", "protocol": "share", "lag": null, "lag_seconds": null, "topics": [], "unknown_partitions": null}]
>>> refuse("ListOffsets", "TOPIC_AUTHORIZATION_FAILED")
$ groups list
! The lag of the groups is unknown: finding an offset of audit-0: TOPIC_AUTHORIZATION_FAILED (the broker's ACLs don't allow this)
| GROUP    STATE  LAG  TOPICS
| archive  Empty  -    audit
| billing  Empty  -    orders
| done     Empty  -    orders
| workers  Empty  -    orders
>>> refuse("Fetch", "TOPIC_AUTHORIZATION_FAILED")
$ groups list
| GROUP    STATE  LAG  TOPICS
| archive  Empty  3    audit
| billing  Empty  3    orders
| done     Empty  0    orders
| workers  Empty  1    orders
! The lag of 1 group may be higher: `walrusmq groups describe workers -b 127.0.0.1:19091` says why.
>>> limit("groups.lags.MAX_TIMED_GROUPS", 2); limit("groups.lags.MAX_TIMED_PARTITIONS", 1); _ = await member("zoo", "orders")
>>> commit("archive", orders=[None, 0]); _.commit({TopicPartition("orders", 0): 0})
% groups list
! BEHIND is missing for 2 groups: `walrusmq groups describe GROUP -b 127.0.0.1:19091` shows it.
| GROUP    STATE   LAG  TOPICS         BEHIND
| archive  Empty   3    audit, orders  -     |
| billing  Empty   3    orders         30s   |
| done     Empty   0    orders         0s    |
| workers  Empty   1    orders         -     |
| zoo      Stable  3    orders         30s   |
! The lag of 3 groups may be higher: `walrusmq groups describe GROUP -b 127.0.0.1:19091` says why.
>>> leaderless("orders", 1)
$ groups list
! The lag leaves out partitions whose leader is down: orders-1
! BEHIND is missing for 2 groups: `walrusmq groups describe GROUP -b 127.0.0.1:19091` shows it.
| GROUP    STATE   LAG  TOPICS         BEHIND
| archive  Empty   2    audit, orders  -
| billing  Empty   2    orders         30s
| done     Empty   -    orders         -
| workers  Empty   1    orders         -
| zoo      Stable  3    orders         30s
! The lag of 4 groups may be higher: `walrusmq groups describe GROUP -b 127.0.0.1:19091` says why.

## The list gives up on a cluster that doesn't answer
>>> topic("t"); send("t", "a"); limit("groups.lags.OFFSET_FETCHES_AT_ONCE", 2); limit("groups.lags.MAX_UNANSWERED_BATCHES", 2)
>>> for name in "abcdefg":
...     await commit(name, t=[0])
>>> show_bar(); lose("OffsetFetch", "version", when=lambda asked: asked.groups[0].group_id in "ae")
>>> refuse("OffsetFetch", "GROUP_AUTHORIZATION_FAILED", {"group_id": "c"})
$ groups list
! The lag of e is unknown: OffsetFetch failed (version)
~ bar: asking for groups (2 of 7)
~ bar: asking for groups (4 of 7)
~ no bar
! The lag of a is unknown: OffsetFetch failed (version)
~ bar: asking for groups (6 of 7)
~ no bar
! The lag of 1 more group is unknown, because too many requests got no answer.
| GROUP  STATE  LAG  TOPICS
| a      Empty  -
| b      Empty  1    t
| c      Empty  -
| d      Empty  1    t
| e      Empty  -
| f      Empty  1    t
| g      Empty  1    t

## A description has members, lag and rebalances
>>> topic("orders", 2); topic("old"); send("orders", "abc", ago_s=90); send("orders", "d", 1); send("old", "ef")
>>> commit("billing", orders=[1], old=[1])
$ groups describe billing
| billing: Empty, 0 members, lag 3 or more, 1m30s behind
| protocol: classic
| TOPIC   PARTITION  COMMITTED  END  LAG  MEMBER  HOST  BEHIND
| old     0          1          2    1    -       -     0s
| orders  0          1          3    2    -       -     1m30s
| orders  1          -          1    -    -       -     -
! The lag is unknown in 1 partition without a committed offset.
$ groups describe missing
! walrusmq groups describe: group missing: Group missing not found.
= exit 1
>>> one = await member("billing", "orders", group_protocol="classic")
$ groups describe billing
| billing: Stable, 1 member, lag 2 or more, 1m30s behind
| protocol: classic, assignor: cooperative-sticky
| TOPIC   PARTITION  COMMITTED  END  LAG  MEMBER                                    HOST       BEHIND
| old     0          1          2    1    -                                         -          0s
| orders  0          1          3    2    app-xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx  127.0.0.1  1m30s
| orders  1          -          1    -    app-xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx  127.0.0.1  -
! The lag is unknown in 1 partition without a committed offset.
! The lag leaves out old, which no member subscribes to. `walrusmq groups delete-offsets billing --topic old -b 127.0.0.1:19091` deletes its offsets.
!
! last rebalances:
! TIME                 CLIENT ID  HOST       MEMBERS  WHAT HAPPENED
! 2026-01-31 12:00:00  app        127.0.0.1  1        joined
$ groups describe billing --json
| (indented) {"group": "billing", "state": "Stable", "protocol": "classic", "coordinator": 1, "members": 1, "idle_members": [], "lag": 2, "lag_seconds": 90, "unknown_partitions": 1, "dropped_topics": ["old"], "heading": null, "trends": [], "partitions": [{"topic": "old", "partition": 0, "committed": 1, "end": 2, "lag": 1, "lag_seconds": 0, "member": null, "host": null, "stuck": false}, {"topic": "orders", "partition": 0, "committed": 1, "end": 3, "lag": 2, "lag_seconds": 90, "member": "app-xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx", "host": "/127.0.0.1", "stuck": false}, {"topic": "orders", "partition": 1, "committed": null, "end": 1, "lag": null, "lag_seconds": null, "member": "app-xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx", "host": "/127.0.0.1", "stuck": false}], "rebalances": [{"time_ms": 1769860800xxx, "reason": "joined", "member_id": "app-xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx", "client_id": "app", "host": "127.0.0.1", "members": 1}]}
$ groups list
| GROUP    STATE   LAG  TOPICS       BEHIND
| billing  Stable  2    old, orders  1m30s
! The lag of 1 group may be higher: `walrusmq groups describe billing -b 127.0.0.1:19091` says why.
>>> one.commit({TopicPartition("orders", 0): 3, TopicPartition("orders", 1): 0})
% groups describe billing
| billing: Stable, 1 member, lag 1
| protocol: classic, assignor: cooperative-sticky
| TOPIC   PARTITION  COMMITTED  END  LAG  MEMBER                                    HOST       BEHIND
| old     0          1          2    1    -                                         -          0s    |
| orders  0          3          3    0    app-xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx  127.0.0.1  0s    |
| orders  1          0          1    1    app-xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx  127.0.0.1  0s    |
! The lag leaves out old, which no member subscribes to. `walrusmq groups delete-offsets billing --topic old -b 127.0.0.1:19091` deletes its offsets.
!
! last rebalances:
! TIME                 CLIENT ID  HOST       MEMBERS  WHAT HAPPENED
! 2026-01-31 12:00:00  app        127.0.0.1  1        joined       |
>>> leaderless("orders", 1)
$ groups describe billing
! The lag leaves out partitions whose leader is down: orders-1
| billing: Stable, 1 member, lag unknown
| protocol: classic, assignor: cooperative-sticky
| TOPIC   PARTITION  COMMITTED  END  LAG  MEMBER                                    HOST
| old     0          1          2    1    -                                         -
| orders  0          3          3    0    app-xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx  127.0.0.1
| orders  1          0          -    -    app-xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx  127.0.0.1
! The lag leaves out old, which no member subscribes to. `walrusmq groups delete-offsets billing --topic old -b 127.0.0.1:19091` deletes its offsets.
!
! last rebalances:
! TIME                 CLIENT ID  HOST       MEMBERS  WHAT HAPPENED
! 2026-01-31 12:00:00  app        127.0.0.1  1        joined
>>> one.commit({TopicPartition("orders", 1): 1})
% groups describe billing
| billing: Stable, 1 member, lag 0
| protocol: classic, assignor: cooperative-sticky
| TOPIC   PARTITION  COMMITTED  END  LAG  MEMBER                                    HOST       BEHIND
| old     0          1          2    1    -                                         -          0s    |
| orders  0          3          3    0    app-xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx  127.0.0.1  0s    |
| orders  1          1          1    0    app-xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx  127.0.0.1  0s    |
! The lag leaves out old, which no member subscribes to. `walrusmq groups delete-offsets billing --topic old -b 127.0.0.1:19091` deletes its offsets.
!
! last rebalances:
! TIME                 CLIENT ID  HOST       MEMBERS  WHAT HAPPENED
! 2026-01-31 12:00:00  app        127.0.0.1  1        joined       |
# A kind of group that can be listed, but not described.
>>> refuse("DescribeGroups", "GROUP_ID_NOT_FOUND"); refuse("ConsumerGroupDescribe", "GROUP_ID_NOT_FOUND")
$ groups describe billing
| billing: Stable, members unknown, lag 1
| TOPIC   PARTITION  COMMITTED  END  LAG  MEMBER  HOST
| old     0          1          2    1    -       -
| orders  0          3          3    0    -       -
| orders  1          1          1    0    -       -
!
! last rebalances:
! TIME                 CLIENT ID  HOST       MEMBERS  WHAT HAPPENED
! 2026-01-31 12:00:00  app        127.0.0.1  1        joined
>>> refuse("DescribeGroups", "GROUP_ID_NOT_FOUND"); refuse("ConsumerGroupDescribe", "GROUP_ID_NOT_FOUND")
$ groups describe billing --json
| (indented) {"group": "billing", "state": "Stable", "protocol": null, "coordinator": null, "members": null, "idle_members": [], "lag": 1, "lag_seconds": 0, "unknown_partitions": 0, "dropped_topics": [], "heading": null, "trends": [], "partitions": [{"topic": "old", "partition": 0, "committed": 1, "end": 2, "lag": 1, "lag_seconds": 0, "member": null, "host": null, "stuck": false}, {"topic": "orders", "partition": 0, "committed": 3, "end": 3, "lag": 0, "lag_seconds": 0, "member": null, "host": null, "stuck": false}, {"topic": "orders", "partition": 1, "committed": 1, "end": 1, "lag": 0, "lag_seconds": 0, "member": null, "host": null, "stuck": false}], "rebalances": [{"time_ms": 1769860800xxx, "reason": "joined", "member_id": "app-xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx", "client_id": "app", "host": "127.0.0.1", "members": 1}]}
>>> refuse("DescribeGroups", "GROUP_AUTHORIZATION_FAILED")
$ groups describe billing
! walrusmq groups describe: group billing: GROUP_AUTHORIZATION_FAILED (the broker's ACLs don't allow this)
= exit 1

## A description names idle members, and says where the lag is heading
>>> from walrusmq.findings.trends import Outlook, Trend
>>> topic("orders"); send("orders", "abc"); commit("billing", orders=[1])
>>> one = await member("billing", "orders", client_id="one"); two = await member("billing", "orders", client_id="two")
>>> trends = {"orders": Trend(100, 20.0, 10.0), "audit": Trend(5, 1.0, 2.0)}
>>> outlook = Outlook({TopicPartition("orders", 0)}, {TopicPartition("audit", 1)}, trends).to_wire()
>>> alter("DescribeCluster", outlook=outlook)
$ groups describe billing
| billing: Stable, 2 members, lag 2
| protocol: consumer, assignor: uniform
| TOPIC   PARTITION  COMMITTED  END  LAG  MEMBER                                HOST
| orders  0          1          3    2    xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx  127.0.0.1
! 1 idle member, without a partition: two at 127.0.0.1 (xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx).
! Each partition has one reader, so only more partitions let more consumers work.
! In audit, the group is falling behind: it reads 1 records a second, and 2 arrive.
! In orders, the group is catching up, with about 10 seconds left: it reads 20 records a second, and 10 arrive.
! Waiting while their consumer works on other partitions: audit-1.
! Stuck for a minute or more: orders-0. `walrusmq groups skip billing -b 127.0.0.1:19091` shows the next records.
!
! last rebalances:
! TIME                 CLIENT ID  HOST       MEMBERS  WHAT HAPPENED
! 2026-01-31 12:00:00  one        127.0.0.1  1        joined
! 2026-01-31 12:00:00  two        127.0.0.1  2        joined
>>> alter("DescribeCluster", outlook=outlook)
$ groups describe billing --json
| (indented) {"group": "billing", "state": "Stable", "protocol": "consumer", "coordinator": 1, "members": 2, "idle_members": [{"member": "xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx", "client": "two", "host": "/127.0.0.1"}], "lag": 2, "lag_seconds": 0, "unknown_partitions": 0, "dropped_topics": [], "heading": "stuck", "trends": [{"topic": "audit", "heading": "falling_behind", "records": 5, "read_per_s": 1.0, "written_per_s": 2.0, "seconds_left": null}, {"topic": "orders", "heading": "catching_up", "records": 100, "read_per_s": 20.0, "written_per_s": 10.0, "seconds_left": 10}], "partitions": [{"topic": "orders", "partition": 0, "committed": 1, "end": 3, "lag": 2, "lag_seconds": 0, "member": "xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx", "host": "/127.0.0.1", "stuck": true}], "rebalances": [{"time_ms": 1769860800xxx, "reason": "joined", "member_id": "xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx", "client_id": "one", "host": "127.0.0.1", "members": 1}, {"time_ms": 1769860800xxx, "reason": "joined", "member_id": "xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx", "client_id": "two", "host": "127.0.0.1", "members": 2}]}
>>> refuse("DescribeCluster", "CLUSTER_AUTHORIZATION_FAILED"); alter("ConsumerGroupDescribe", group_state="Reconciling")
$ groups describe billing
! Where the lag is heading is unknown: group billing: CLUSTER_AUTHORIZATION_FAILED (the broker's ACLs don't allow this)
| billing: Reconciling, 2 members, lag 2
| protocol: consumer, assignor: uniform
| TOPIC   PARTITION  COMMITTED  END  LAG  MEMBER                                HOST
| orders  0          1          3    2    xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx  127.0.0.1
!
! last rebalances:
! TIME                 CLIENT ID  HOST       MEMBERS  WHAT HAPPENED
! 2026-01-31 12:00:00  one        127.0.0.1  1        joined
! 2026-01-31 12:00:00  two        127.0.0.1  2        joined
>>> lose("DescribeCluster", "version"); alter("ConsumerGroupDescribe", topic_partitions=[])
$ groups describe billing
| billing: Stable, 2 members, lag 2
| protocol: consumer, assignor: uniform
| TOPIC   PARTITION  COMMITTED  END  LAG  MEMBER  HOST
| orders  0          1          3    2    -       -
!
! last rebalances:
! TIME                 CLIENT ID  HOST       MEMBERS  WHAT HAPPENED
! 2026-01-31 12:00:00  one        127.0.0.1  1        joined
! 2026-01-31 12:00:00  two        127.0.0.1  2        joined
>>> lose("DescribeCluster"); refuse("ConsumerGroupDescribe", "GROUP_AUTHORIZATION_FAILED", after=1)
$ groups describe billing
! The lag of billing covers only topics with a commit: group billing: GROUP_AUTHORIZATION_FAILED (the broker's ACLs don't allow this)
! Where the lag is heading is unknown: DescribeCluster failed (lost)
| billing: Stable, 2 members, lag 2
| protocol: consumer, assignor: uniform
| TOPIC   PARTITION  COMMITTED  END  LAG  MEMBER                                HOST
| orders  0          1          3    2    xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx  127.0.0.1
! 1 idle member, without a partition: two at 127.0.0.1 (xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx).
! Each partition has one reader, so only more partitions let more consumers work.
!
! last rebalances:
! TIME                 CLIENT ID  HOST       MEMBERS  WHAT HAPPENED
! 2026-01-31 12:00:00  one        127.0.0.1  1        joined
! 2026-01-31 12:00:00  two        127.0.0.1  2        joined
>>> one.commit({TopicPartition("orders", 0): 3}); watch("DescribeCluster")
$ groups describe billing
| billing: Stable, 2 members, lag 0
| protocol: consumer, assignor: uniform
| TOPIC   PARTITION  COMMITTED  END  LAG  MEMBER                                HOST
| orders  0          3          3    0    xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx  127.0.0.1
! 1 idle member, without a partition: two at 127.0.0.1 (xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx).
! Each partition has one reader, so only more partitions let more consumers work.
!
! last rebalances:
! TIME                 CLIENT ID  HOST       MEMBERS  WHAT HAPPENED
! 2026-01-31 12:00:00  one        127.0.0.1  1        joined
! 2026-01-31 12:00:00  two        127.0.0.1  2        joined
~ no DescribeCluster request was hit
>>> three = await member("new", "orders"); refuse("ConsumerGroupDescribe", "GROUP_AUTHORIZATION_FAILED")
$ groups list
! The lag of billing covers only topics with a commit: group billing: GROUP_AUTHORIZATION_FAILED (the broker's ACLs don't allow this)
! The lag of new covers only topics with a commit: group new: GROUP_AUTHORIZATION_FAILED (the broker's ACLs don't allow this)
| GROUP    STATE   LAG  TOPICS
| billing  Stable  0    orders
| new      Stable  -
$ groups describe new
| new: Stable, 1 member, lag unknown
| protocol: consumer, assignor: uniform
| TOPIC   PARTITION  COMMITTED  END  LAG  MEMBER                                HOST
| orders  0          -          3    -    xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx  127.0.0.1
! The lag is unknown in 1 partition without a committed offset.
!
! last rebalances:
! TIME                 CLIENT ID  HOST       MEMBERS  WHAT HAPPENED
! 2026-01-31 12:00:00  app        127.0.0.1  1        joined

## A share group has a backlog
>>> topic("jobs", 2); send("jobs", "abc", ago_s=100); admin.reset_share_group("workers", {("jobs", 0): 1})
$ groups describe workers
| workers: Empty, 0 members, backlog 2, 0 in flight, 1m40s behind
| protocol: share
| TOPIC  PARTITION  START  BACKLOG  IN FLIGHT  MEMBERS
| jobs   0          1      2        0          0
| jobs   1          -      0        -          0
>>> one = await worker("workers", "jobs"); taken = await anext(one.batches(1))
$ groups describe workers
| workers: Stable, 1 member, backlog 2, 1 in flight, 1m40s behind
| protocol: share
| TOPIC  PARTITION  START  BACKLOG  IN FLIGHT  MEMBERS
| jobs   0          1      2        1          1
| jobs   1          0      0        0          1
!
! last rebalances:
! TIME                 CLIENT ID  HOST       MEMBERS  WHAT HAPPENED
! 2026-01-31 12:00:00  worker     127.0.0.1  1        joined
$ groups describe workers --json
| (indented) {"group": "workers", "state": "Stable", "protocol": "share", "coordinator": 1, "members": 1, "lag": 2, "lag_seconds": 100, "in_flight": 1, "partitions": [{"topic": "jobs", "partition": 0, "start": 1, "backlog": 2, "in_flight": 1, "members": 1}, {"topic": "jobs", "partition": 1, "start": 0, "backlog": 0, "in_flight": 0, "members": 1}], "rebalances": [{"time_ms": 1769860800xxx, "reason": "joined", "member_id": "xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx", "client_id": "worker", "host": "127.0.0.1", "members": 1}]}
>>> alter("DescribeShareGroupOffsets", topics=[])
$ groups describe workers
| workers: Stable, 1 member, backlog unknown
| protocol: share
| TOPIC  PARTITION  START  BACKLOG  IN FLIGHT  MEMBERS
| jobs   0          -      -        -          1
| jobs   1          -      0        -          1
!
! last rebalances:
! TIME                 CLIENT ID  HOST       MEMBERS  WHAT HAPPENED
! 2026-01-31 12:00:00  worker     127.0.0.1  1        joined

## Groups and their offsets are deleted, or nothing is
>>> topic("a", 2); topic("b"); topic("c"); commit("one", a=[0, 0], b=[0], c=[0]); commit("two", a=[0]); commit("three", a=[0])
>>> admin.reset_share_group("workers", {("a", 1): 0, ("b", 0): 0})
$ groups delete-offsets one -t a -t x -t y
! walrusmq groups delete-offsets: group one has no offsets in x, y. Nothing was deleted
= exit 1
$ groups delete-offsets one -t a -t b -t a
| deleted the offsets of one: a-0 at 0, a-1 at 0
| deleted the offsets of one: b-0 at 0
$ groups delete-offsets workers -t a --json
| {"group": "workers", "topic": "a", "deleted": true, "partitions": [{"partition": 1, "offset": 0}]}
>>> offsets("one"); admin.share_group_offsets("workers")
| c-0@0
| {TopicPartition(topic='b', partition=0): SharePosition(start_offset=0, backlog=0, in_flight=0)}
$ groups delete one missing -y
! walrusmq groups delete: group missing: Group missing not found.
= exit 1
$ groups delete one
! walrusmq groups delete: can't ask you to confirm, since the input isn't a terminal: add --yes
= exit 1
% groups delete one two one
< y
! Cluster: 127.0.0.1:19091
! Delete one, two? [y/N]: y
| deleted one
| deleted two
$ groups delete workers -y --json
| {"group": "workers", "deleted": true}
$ groups list
| GROUP  STATE  LAG  TOPICS
| three  Empty  0    a
