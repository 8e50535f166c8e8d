# `walrusmq groups skip`. (medium)
>>> start(group_initial_rebalance_delay_ms=0); topic("orders", 2, max_message_bytes=1000); topic("audit")
>>> send("orders", [("k", "a"), "b", None, b"\xff" + b"x" * 20, "e"]); send("orders", "f", 1); send("audit", "g")

## Without an offset it only shows the next records
$ groups skip billing
! walrusmq groups skip: there is no group billing: `walrusmq groups list -b 127.0.0.1:19091` shows them
= exit 1
>>> admin.reset_share_group("workers", {("audit", 0): 0}); commit("billing", orders=[0, 1], audit=[1])
$ groups skip workers
! walrusmq groups skip: workers is a share group, which gives a record up by itself after share.delivery.count.limit
= exit 1
>>> limit("groups.stuck_partitions.MAX_CELL_CHARACTERS", 1)
$ groups skip billing --dead-letter x
! --dead-letter has no effect without --offset.
| TOPIC   PARTITION  OFFSET  KEY   VALUE
| orders  0          0       k     a
| orders  0          1       null  b
| orders  0          2       null  null
| orders  0          3       null  \... (21 bytes)
| orders  0          4       null  e
! Nothing was changed. The bad record needn't be the first. To skip it: `walrusmq groups skip billing --topic orders --partition 0 --offset N -b 127.0.0.1:19091`
$ groups skip billing --max 2 --json
| (indented) {"group": "billing", "records": [{"topic": "orders", "partition": 0, "offset": 0, "timestamp": 1769860800000, "key": "k", "value": "a"}, {"topic": "orders", "partition": 0, "offset": 1, "timestamp": 1769860800000, "key": null, "value": "b"}]}
! More records follow in orders-0: raise --max to see them.
! Nothing was changed. The bad record needn't be the first. To skip it: `walrusmq groups skip billing --topic orders --partition 0 --offset N -b 127.0.0.1:19091`
$ groups skip billing -t audit
! Group billing isn't stuck: it moves, or has read all committed records.
$ groups skip billing -p 2
! walrusmq groups skip: there is no partition 2 in audit, orders
= exit 1
$ groups skip billing -t missing
! walrusmq groups skip: there is no topic missing: `walrusmq topics list -b 127.0.0.1:19091` shows them
= exit 1
>>> commit("billing", orders=[4, 0]); show_bar()
$ groups skip billing --max 1
~ bar: reading orders-0 (1 of 1)
~ bar: reading orders-1 (1 of 1)
~ no bar
| TOPIC   PARTITION  OFFSET  KEY   VALUE
| orders  0          4       null  e
| orders  1          0       null  f
! Nothing was changed. The bad record needn't be the first. To skip it: `walrusmq groups skip billing --topic orders --partition N --offset N -b 127.0.0.1:19091`
>>> commit("billing", audit=[0]); limit("groups.skip.MAX_SHOWN_PARTITIONS", 2)
$ groups skip billing
! Not shown: orders-1. Choose one with --topic and --partition.
~ bar: reading audit-0 (1 of 1)
~ bar: reading orders-0 (1 of 1)
~ no bar
| TOPIC   PARTITION  OFFSET  KEY   VALUE
| audit   0          0       null  g
| orders  0          4       null  e
! Nothing was changed. The bad record needn't be the first. To skip it: `walrusmq groups skip billing --topic TOPIC --partition 0 --offset N -b 127.0.0.1:19091`
>>> leaderless("orders", 1)
$ groups skip billing
! walrusmq groups skip: the leader of orders-1 is down: see `walrusmq nodes -b 127.0.0.1:19091`, or choose another --partition
= exit 1
>>> leaderless("orders", 1)
$ groups skip billing -t orders -p 0 --json
~ bar: reading orders-0 (1 of 1)
~ no bar
| (indented) {"group": "billing", "records": [{"topic": "orders", "partition": 0, "offset": 4, "timestamp": 1769860800000, "key": null, "value": "e"}]}
! Nothing was changed. The bad record needn't be the first. To skip it: `walrusmq groups skip billing --topic orders --partition 0 --offset N -b 127.0.0.1:19091`

## A running group is watched, to see where it doesn't move
>>> one = await member("billing", "orders"); later(2, lambda: one.commit({TopicPartition("orders", 0): 1}))
$ groups skip billing
! Watching group billing for 7 s, to see where it doesn't move.
| TOPIC   PARTITION  OFFSET  KEY   VALUE
| orders  1          0       null  f
! Nothing was changed. The bad record needn't be the first. To skip it: `walrusmq groups skip billing --topic orders --partition 1 --offset N -b 127.0.0.1:19091`
= after 7 s
$ groups skip billing --wait 0 -p 1
| TOPIC   PARTITION  OFFSET  KEY   VALUE
| orders  1          0       null  f
! Nothing was changed. The bad record needn't be the first. To skip it: `walrusmq groups skip billing --topic orders --partition 1 --offset N -b 127.0.0.1:19091`
>>> later(2, lambda: one.commit({TopicPartition("orders", 1): 1}))
$ groups skip billing --wait 3 -p 1
! Watching group billing for 3 s, to see where it doesn't move.
! Group billing isn't stuck: it moves, or has read all committed records.
= after 2 s
$ groups skip billing -p 1
! Group billing isn't stuck: it moves, or has read all committed records.
>>> refuse("OffsetFetch", "GROUP_AUTHORIZATION_FAILED", after=1)
$ groups skip billing --max 1
! Watching group billing for 7 s, to see where it doesn't move.
! Group billing can't be watched: the offsets of group billing: GROUP_AUTHORIZATION_FAILED (the broker's ACLs don't allow this)
| TOPIC   PARTITION  OFFSET  KEY   VALUE
| orders  0          1       null  b
! More records follow in orders-0: raise --max to see them.
! Nothing was changed. The bad record needn't be the first. To skip it: `walrusmq groups skip billing --topic orders --partition 0 --offset N -b 127.0.0.1:19091`
>>> two = await member("new", "audit"); two.close()
$ groups skip new
! walrusmq groups skip: the group hasn't committed an offset yet: name its topic with --topic
= exit 1
$ groups skip new -t audit
| TOPIC  PARTITION  OFFSET  KEY   VALUE
| audit  0          0       null  g
! Nothing was changed. The bad record needn't be the first. To skip it: `walrusmq groups skip new --topic audit --partition 0 --offset N -b 127.0.0.1:19091`

## The skipped records are kept once, before the group moves
>>> commit("billing", orders=[1, 0]); commit("mail", orders=[1]); topic("prices", cleanup_policy="compact")
$ groups skip billing -o 1 --max 3
! --max has no effect with --offset.
! walrusmq groups skip: the group reads orders-0, orders-1: choose one with --topic and --partition
= exit 1
$ groups skip billing -p 0 -o 0
! walrusmq groups skip: group billing is already past offset 0 of orders-0: its next is 1
= exit 1
$ groups skip billing -p 0 -o 5
! walrusmq groups skip: orders-0 has no offset 5: its committed records end before 5
= exit 1
$ groups skip billing -p 0 -o 1 --dead-letter orders
! walrusmq groups skip: the group would read the letters in orders: choose another --dead-letter
= exit 1
$ groups skip billing -p 0 -o 1 --dead-letter prices
! walrusmq groups skip: prices is compacted, and would lose letters: choose another with --dead-letter
= exit 1
$ groups skip billing -p 0 -o 3 -n
| TOPIC   PARTITION  OFFSET  KEY   VALUE
| orders  0          3       null  \xffxxxxxxxxxxxxxxxxxxxx
| would skip offset 3 of orders-0, and would keep it in dlq.orders
| would skip 2 good records before it too, and would keep them in dlq.orders.good
! The group hadn't committed those, but may have handled them. To send them again: `walrusmq redrive dlq.orders.good -b 127.0.0.1:19091`
$ groups skip billing -p 0 -o 3 -n --json
| (indented) {"group": "billing", "dry_run": true, "skipped": {"topic": "orders", "partition": 0, "offset": 3, "timestamp": 1769860800000, "key": null, "value_base64": "/3h4eHh4eHh4eHh4eHh4eHh4eHh4"}, "dead_letter_topic": "dlq.orders", "good_records": 2, "good_records_topic": "dlq.orders.good", "outcome": "unknown"}
>>> admin.list_topics(); refuse("CreateTopics", "POLICY_VIOLATION")
| audit
| orders
| prices
$ groups skip billing -p 0 -o 1 --dead-letter refused
! walrusmq groups skip: nothing was skipped, because the records can't be kept: creating topic refused: POLICY_VIOLATION
= exit 1
>>> offsets("billing"); refuse("CreateTopics", "TOPIC_ALREADY_EXISTS"); show_bar()
| orders-0@1 orders-1@0
$ groups skip billing -p 0 -o 3 --wait 0
~ bar: reading orders-0 (2 of 2)
~ bar: reading orders-0 (1 of 1)
~ no bar
| TOPIC   PARTITION  OFFSET  KEY   VALUE
| orders  0          3       null  \xffxxxxxxxxxxxxxxxxxxxx
| skipped offset 3 of orders-0, and kept it in dlq.orders
| skipped 2 good records before it too, and kept them in dlq.orders.good
! The group hadn't committed those, but may have handled them. To send them again: `walrusmq redrive dlq.orders.good -b 127.0.0.1:19091`
$ groups skip mail -p 0 -o 3 --wait 0 --json
~ bar: reading dlq.orders.good-0 (2 of 2)
~ bar: reading orders-0 (2 of 2)
~ bar: reading dlq.orders-0 (1 of 1)
~ bar: reading orders-0 (1 of 1)
~ no bar
| (indented) {"group": "mail", "dry_run": false, "skipped": {"topic": "orders", "partition": 0, "offset": 3, "timestamp": 1769860800000, "key": null, "value_base64": "/3h4eHh4eHh4eHh4eHh4eHh4eHh4"}, "dead_letter_topic": "dlq.orders", "good_records": 2, "good_records_topic": "dlq.orders.good", "outcome": "unknown"}
$ groups skip billing -t audit -o 0
! Warning: group billing has only read orders so far, not audit.
! walrusmq groups skip: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
$ groups skip billing -t audit -o 0 --wait 0 --dead-letter dlq.orders --yes
! Warning: group billing has only read orders so far, not audit.
~ bar: reading dlq.orders-0 (2 of 2)
~ bar: reading audit-0 (1 of 1)
~ no bar
| TOPIC  PARTITION  OFFSET  KEY   VALUE
| audit  0          0       null  g
| skipped offset 0 of audit-0, and kept it in dlq.orders
$ consume dlq.orders --json
| {"topic": "dlq.orders", "partition": 0, "offset": 0, "timestamp": 1769860800000, "key": null, "value_base64": "/3h4eHh4eHh4eHh4eHh4eHh4eHh4", "headers": [{"name": "dead-letter-topic", "value": "orders"}, {"name": "dead-letter-partition", "value": "0"}, {"name": "dead-letter-offset", "value": "3"}, {"name": "dead-letter-group", "value": "billing"}, {"name": "dead-letter-timestamp", "value": "1769860800000"}, {"name": "dead-letter-error", "value": "skipped for group billing"}]}
| {"topic": "dlq.orders", "partition": 0, "offset": 1, "timestamp": 1769860800000, "key": null, "value_base64": "/3h4eHh4eHh4eHh4eHh4eHh4eHh4", "headers": [{"name": "dead-letter-topic", "value": "orders"}, {"name": "dead-letter-partition", "value": "0"}, {"name": "dead-letter-offset", "value": "3"}, {"name": "dead-letter-group", "value": "mail"}, {"name": "dead-letter-timestamp", "value": "1769860800000"}, {"name": "dead-letter-error", "value": "skipped for group mail"}]}
| {"topic": "dlq.orders", "partition": 0, "offset": 2, "timestamp": 1769860800000, "key": null, "value": "g", "headers": [{"name": "dead-letter-topic", "value": "audit"}, {"name": "dead-letter-partition", "value": "0"}, {"name": "dead-letter-offset", "value": "0"}, {"name": "dead-letter-group", "value": "billing"}, {"name": "dead-letter-timestamp", "value": "1769860800000"}, {"name": "dead-letter-error", "value": "skipped for group billing"}]}
$ consume dlq.orders.good --json
| {"topic": "dlq.orders.good", "partition": 0, "offset": 0, "timestamp": 1769860800000, "key": null, "value": "b", "headers": [{"name": "dead-letter-topic", "value": "orders"}, {"name": "dead-letter-partition", "value": "0"}, {"name": "dead-letter-offset", "value": "1"}, {"name": "dead-letter-group", "value": "billing"}, {"name": "dead-letter-timestamp", "value": "1769860800000"}, {"name": "dead-letter-error", "value": "passed over for group billing"}]}
| {"topic": "dlq.orders.good", "partition": 0, "offset": 1, "timestamp": 1769860800000, "key": null, "value": null, "headers": [{"name": "dead-letter-topic", "value": "orders"}, {"name": "dead-letter-partition", "value": "0"}, {"name": "dead-letter-offset", "value": "2"}, {"name": "dead-letter-group", "value": "billing"}, {"name": "dead-letter-timestamp", "value": "1769860800000"}, {"name": "dead-letter-error", "value": "passed over for group billing"}]}
| {"topic": "dlq.orders.good", "partition": 0, "offset": 2, "timestamp": 1769860800000, "key": null, "value": "b", "headers": [{"name": "dead-letter-topic", "value": "orders"}, {"name": "dead-letter-partition", "value": "0"}, {"name": "dead-letter-offset", "value": "1"}, {"name": "dead-letter-group", "value": "mail"}, {"name": "dead-letter-timestamp", "value": "1769860800000"}, {"name": "dead-letter-error", "value": "passed over for group mail"}]}
| {"topic": "dlq.orders.good", "partition": 0, "offset": 3, "timestamp": 1769860800000, "key": null, "value": null, "headers": [{"name": "dead-letter-topic", "value": "orders"}, {"name": "dead-letter-partition", "value": "0"}, {"name": "dead-letter-offset", "value": "2"}, {"name": "dead-letter-group", "value": "mail"}, {"name": "dead-letter-timestamp", "value": "1769860800000"}, {"name": "dead-letter-error", "value": "passed over for group mail"}]}
$ topics describe dlq.orders --json
| (indented) [{"topic": "dlq.orders", "partitions": [{"partition": 0, "leader": 1, "replicas": [1], "in_sync": [1], "first_offset": 0, "end_offset": 3}], "configs": {"cleanup.policy": "delete", "max.message.bytes": "66536", "retention.bytes": "-1", "retention.ms": "-1", "walrus.dead.letters": "true"}, "retention": {"cleanup.policy": {"value": "delete", "source": "set for this topic"}, "retention.bytes": {"value": "-1", "source": "set for this topic"}, "retention.ms": {"value": "-1", "source": "set for this topic"}}}]
>>> offsets("billing")
| audit-0@1 orders-0@4 orders-1@0
# A letter that was sent back, or is old, is no copy any more.
>>> commit("walrusmq-redrive", **{"dlq.orders": [2]}); commit("mail", orders=[3])
$ groups skip mail -p 0 -o 3 --wait 0
~ bar: reading dlq.orders-0 (1 of 1)
~ bar: reading orders-0 (1 of 1)
~ no bar
| TOPIC   PARTITION  OFFSET  KEY   VALUE
| orders  0          3       null  \xffxxxxxxxxxxxxxxxxxxxx
| skipped offset 3 of orders-0, and kept it in dlq.orders
>>> commit("mail", orders=[3]); limit("groups.skipped_records.MAX_COMPARED_DEAD_LETTERS", 0)
$ groups skip mail -p 0 -o 3 --wait 0
~ bar: reading orders-0 (1 of 1)
~ no bar
| TOPIC   PARTITION  OFFSET  KEY   VALUE
| orders  0          3       null  \xffxxxxxxxxxxxxxxxxxxxx
| skipped offset 3 of orders-0, and kept it in dlq.orders
>>> admin.find_offsets("dlq.orders")
| {TopicPartition(topic='dlq.orders', partition=0): 5}

## Aborted records are skipped on request, and aren't kept
>>> _ = await transaction("till", ("audit", 0), end="abort"); send("audit", "h"); commit("billing", audit=[1])
$ groups skip billing -o 1
! walrusmq groups skip: audit-0 has no record at offset 1. For an aborted record, add --uncommitted
= exit 1
$ groups skip billing -o 1 --uncommitted -n
| TOPIC  PARTITION  OFFSET  KEY   VALUE
| audit  0          1       null  t
| would skip offset 1 of audit-0, an aborted record
$ groups skip billing -o 1 --uncommitted --wait 0 --json
| (indented) {"group": "billing", "dry_run": false, "skipped": {"topic": "audit", "partition": 0, "offset": 1, "timestamp": 1769860800000, "key": null, "value": "t"}, "dead_letter_topic": null, "good_records": 0, "good_records_topic": null, "outcome": "unknown"}
>>> offsets("billing"); admin.list_topics()
| audit-0@2
| audit
| orders

## A group that moves meanwhile stays where it is
>>> commit("billing", orders=[1]); before("Produce", lambda: commit("billing", orders=[4]), times=1)
$ groups skip billing -p 0 -o 3 --wait 0
! walrusmq groups skip: nothing was skipped, because the group has moved to offset 4. The letters stay
= exit 1
>>> commit("billing", orders=[1]); before("Fetch", lambda: commit("billing", orders=[0]), times=1)
$ groups skip billing -p 0 -o 1 --wait 0
! walrusmq groups skip: nothing was skipped, because the group has moved to offset 0. The letters stay
= exit 1
>>> before("Fetch", lambda: commit("billing", orders=[2]), times=1)
$ groups skip billing -p 0 -o 2 --wait 0
| TOPIC   PARTITION  OFFSET  KEY   VALUE
| orders  0          2       null  null
| skipped offset 2 of orders-0, and kept it in dlq.orders
| skipped 2 good records before it too, and kept them in dlq.orders.good
! The group hadn't committed those, but may have handled them. To send them again: `walrusmq redrive dlq.orders.good -b 127.0.0.1:19091`
>>> offsets("billing")
| orders-0@3

## It says what the group does next
>>> commit("billing", orders=[0]); later(1, lambda: commit("billing", orders=[2]))
$ groups skip billing -p 0 -o 0
| TOPIC   PARTITION  OFFSET  KEY  VALUE
| orders  0          0       k    a
| skipped offset 0 of orders-0, and kept it in dlq.orders
! Waiting up to 30 s for the group to move. Start its consumers if they have exited.
! Group billing moves again: it is at offset 2 of orders-0.
= after 1 s
>>> later(1, lambda: commit("billing", orders=[2]))
$ groups skip billing -p 0 -o 2 --json
! Waiting up to 30 s for the group to move. Start its consumers if they have exited.
! A consumer has committed an older offset in orders-0. Stop it, and set the offset again.
| (indented) {"group": "billing", "dry_run": false, "skipped": {"topic": "orders", "partition": 0, "offset": 2, "timestamp": 1769860800000, "key": null, "value": null}, "dead_letter_topic": "dlq.orders", "good_records": 0, "good_records_topic": null, "outcome": "undone"}
= exit 1 after 1 s
$ groups skip billing -p 0 -o 2 --wait 2
| TOPIC   PARTITION  OFFSET  KEY   VALUE
| orders  0          2       null  null
| skipped offset 2 of orders-0, and kept it in dlq.orders
! Waiting up to 2 s for the group to move. Start its consumers if they have exited.
! Group billing hasn't moved yet. Restart the consumers that have exited or that still retry the record. If they fail again, `walrusmq groups skip billing -b 127.0.0.1:19091` shows the next records.
= after 2 s
>>> refuse("OffsetFetch", "GROUP_AUTHORIZATION_FAILED", after=3)
$ groups skip billing -p 0 -o 3
| TOPIC   PARTITION  OFFSET  KEY   VALUE
| orders  0          3       null  \xffxxxxxxxxxxxxxxxxxxxx
| skipped offset 3 of orders-0, and kept it in dlq.orders
! Waiting up to 30 s for the group to move. Start its consumers if they have exited.
! Group billing can't be watched: the offsets of group billing: GROUP_AUTHORIZATION_FAILED (the broker's ACLs don't allow this)
>>> one = await member("billing", "orders", group_protocol="classic", heartbeat_interval_ms=100)
$ groups skip billing -p 0 -o 4
! Warning: the group has no offset in orders-1. There, its members begin anew at auto.offset.reset, and may skip records: first give it offsets there.
! walrusmq groups skip: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
$ groups skip billing -p 0 -o 4 --yes
! Warning: the group has no offset in orders-1. There, its members begin anew at auto.offset.reset, and may skip records: first give it offsets there.
| TOPIC   PARTITION  OFFSET  KEY   VALUE
| orders  0          4       null  e
| skipped offset 4 of orders-0, and kept it in dlq.orders
! Waiting up to 30 s for the group to move. Start its consumers if they have exited.
! Group billing reads orders-0 again, and has no record left there.
$ groups skip billing -p 1 -o 0 --wait 0 -n
| TOPIC   PARTITION  OFFSET  KEY   VALUE
| orders  1          0       null  f
| would skip offset 0 of orders-1, and would keep it in dlq.orders
