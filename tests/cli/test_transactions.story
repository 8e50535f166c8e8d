# `walrusmq transactions`.
>>> start()

## Transactions are listed with the oldest first
$ transactions list
! There are no transactions.
>>> topic("sales", 2); topic("audit"); limit("transactions.DESCRIBED_AT_ONCE", 2)
>>> _ = await transaction("ended", ("audit", 0), end="commit")
$ transactions list
! No transaction is open. --all shows 1 transactional id.
>>> _ = await transaction("old", ("sales", 1), ("audit", 0))
>>> _ = await transaction("new", ("sales", 0)); _ = await transaction("also", ("sales", 1)); send("sales", "ab", 1)
>>> def dated():
...     for name, age_ms in (("old", 2000), ("new", 500), ("also", 500)):
...         alter("DescribeTransactions", {"transactional_id": name}, transaction_start_time_ms=1769860800000 - age_ms)
>>> dated()
$ transactions list
| TRANSACTIONAL ID  STATE    OPEN FOR  TIMEOUT  TOPICS
| old               Ongoing  2 s       900 s    audit, sales
| also              Ongoing  0.5 s     900 s    sales
| new               Ongoing  0.5 s     900 s    sales
>>> dated()
$ transactions list --all
| TRANSACTIONAL ID  STATE           OPEN FOR  TIMEOUT  TOPICS
| old               Ongoing         2 s       900 s    audit, sales
| also              Ongoing         0.5 s     900 s    sales
| new               Ongoing         0.5 s     900 s    sales
| ended             CompleteCommit  -         900 s
>>> refuse("DescribeTransactions", "TRANSACTIONAL_ID_NOT_FOUND", {"transactional_id": "new"})
>>> alter("DescribeTransactions", {"transactional_id": "also"}, transaction_state="CompleteAbort")
>>> alter("DescribeTransactions", transaction_start_time_ms=1769860900000, transaction_timeout_ms=1500)
$ transactions list --json
| (indented) [{"transactional_id": "old", "state": "Ongoing", "producer_id": 1, "producer_epoch": 0, "timeout_ms": 1500, "started_ms": 1769860900xxx, "coordinator": 1, "open_ms": 0, "topics": ["audit", "sales"]}]
>>> refuse("DescribeTransactions", "TRANSACTIONAL_ID_AUTHORIZATION_FAILED")
$ transactions list
! walrusmq transactions list: transactional id new: TRANSACTIONAL_ID_AUTHORIZATION_FAILED (the broker's ACLs don't allow this)
= exit 1
>>> refuse("DescribeTransactions", "TRANSACTIONAL_ID_NOT_FOUND")
$ transactions list --all
! There are no transactions.
>>> dated()
$ transactions describe old
| old: Ongoing for 2 s, timeout 900 s, producer 1, epoch 0, coordinator node 1
| TOPIC  PARTITION  READABLE UP TO  END  HELD BACK
| audit  0          2               3    1
| sales  1          0               4    4
>>> dated()
$ transactions describe also --json
| (indented) {"transactional_id": "also", "state": "Ongoing", "producer_id": 3, "producer_epoch": 0, "timeout_ms": 900000, "started_ms": 1769860799xxx, "coordinator": 1, "open_ms": 500, "partitions": [{"topic": "sales", "partition": 1, "last_stable_offset": 0, "end": 4, "held_back": 4}]}
$ transactions describe ended
| ended: CompleteCommit, timeout 900 s, producer 0, epoch 1, coordinator node 1
>>> leaderless("sales", 1)
>>> dated()
$ transactions describe old
| old: Ongoing for 2 s, timeout 900 s, producer 1, epoch 0, coordinator node 1
| TOPIC  PARTITION  READABLE UP TO  END  HELD BACK
| audit  0          2               3    1
| sales  1          -               -    -
>>> refuse("Metadata", "TOPIC_AUTHORIZATION_FAILED", {"name": "audit"})
>>> dated()
$ transactions describe old
! The offsets of audit are unknown: topic audit: TOPIC_AUTHORIZATION_FAILED (the broker's ACLs don't allow this)
| old: Ongoing for 2 s, timeout 900 s, producer 1, epoch 0, coordinator node 1
| TOPIC  PARTITION  READABLE UP TO  END  HELD BACK
| audit  0          -               -    -
| sales  1          0               4    4

## Only an open transaction is aborted
>>> topic("sales"); _ = await transaction("a", ("sales", 0)); b = await transaction("b", ("sales", 0)); _ = await transaction("c", ("sales", 0))
% transactions abort a
< n
! Cluster: 127.0.0.1:19091
! Abort the transaction of a, and fence its producer? [y/N]: n
= exit 130
% transactions abort a
< y
! Cluster: 127.0.0.1:19091
! Abort the transaction of a, and fence its producer? [y/N]: y
| aborted a
$ transactions abort a
! walrusmq transactions abort: a has no transaction to abort: its state is Empty
= exit 1
>>> before("DescribeTransactions", b.commit_transaction, after=1, times=1)
$ transactions abort b -y
! walrusmq transactions abort: b has no transaction to abort: its state is CompleteCommit
= exit 1
$ transactions abort c -y --json
| {"transactional_id": "c", "aborted": true}
$ transactions list
! No transaction is open. --all shows 3 transactional ids.
