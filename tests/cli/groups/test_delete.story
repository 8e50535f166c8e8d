# `walrusmq groups delete`, with groups that are chosen by pattern or by idle time. (medium)
>>> start(group_initial_rebalance_delay_ms=0); topic("a"); send("a", "xy")
>>> commit("job-1", a=[0]); commit("job-2", a=[0]); commit("job-*", a=[0]); commit("my-job-3", a=[0])

## Bad choices are refused
$ groups delete
! walrusmq groups delete: either name the groups, or choose them with --match or --idle (see `walrusmq groups delete --help`)
= exit 2
$ groups delete job-1 --idle 1h
! walrusmq groups delete: either name the groups, or choose them with --match or --idle (see `walrusmq groups delete --help`)
= exit 2
$ groups delete --idle 30
! walrusmq groups delete: invalid value for '--idle': '30' isn't a duration with a unit, such as 30d or 12h (see `walrusmq groups delete --help`)
= exit 2
$ groups delete --idle -1d
! walrusmq groups delete: invalid value for '--idle': a duration looks like 500ms, 10s, 1h30m or 7d (see `walrusmq groups delete --help`)
= exit 2
$ groups delete --idle 1M
! walrusmq groups delete: invalid value for '--idle': months differ in length, and M could mean minutes or months: write 30d or 30min (see `walrusmq groups delete --help`)
= exit 2
$ groups delete --match 'job-*'
! walrusmq groups delete: can't ask you to confirm, since the input isn't a terminal: add --yes
= exit 1

## A pattern chooses whole names, and no group that has members
>>> one = await member("job-2", "a")
$ groups delete 'job-*' -n
| would delete job-*
$ groups delete --match 'job-*' --match 'my-*-3' -n --json
! Groups with members stay: job-2.
| {"group": "job-*", "deleted": false}
| {"group": "job-1", "deleted": false}
| {"group": "my-job-3", "deleted": false}
$ groups delete --match job -y
! There is no such group to delete.
% groups delete --match 'job-*'
< n
! Groups with members stay: job-2.
! Cluster: 127.0.0.1:19091
! Delete 2 groups: job-*, job-1? [y/N]: n
= exit 130
% groups delete --match 'job-*'
< y
! Groups with members stay: job-2.
! Cluster: 127.0.0.1:19091
! Delete 2 groups: job-*, job-1? [y/N]: y
| deleted job-*
| deleted job-1
$ groups list
| GROUP     STATE   LAG  TOPICS
| job-2     Stable  2    a
| my-job-3  Empty   2    a

## A group is idle since its last commit or its last member
>>> one = await member("job-2", "a"); two = await member("running", "a")
>>> commit("walrusmq-get", a=[1]); admin.reset_share_group("workers", {("a", 0): 0})
>>> open_one = await transaction("t", ("a", 0)); commit("in-transaction", a=[0])
>>> sleep(30); one.close(); commit("job-1", a=[0])
>>> await open_one.send_offsets_to_transaction({TopicPartition("a", 0): 1}, "in-transaction")
>>> sleep(10)
$ groups delete --idle 1m -y
! There is no such group to delete. --idle spares share groups.
$ groups delete --idle 5s -n
| would delete job-*
| would delete job-1
| would delete job-2
| would delete my-job-3
$ groups delete --idle 20s --match 'my-*' -y
| deleted my-job-3
$ groups delete --idle 20s -y
| deleted job-*

## A group that is used in the meantime stays
>>> sleep(10); alter("ListGroups", {"group_id": "job-1"}, idle_ms=0, after=1)
% groups delete --idle 5s --match 'job-?'
< y
! Cluster: 127.0.0.1:19091
! Delete 3 groups: job-*, job-1, job-2? [y/N]: y
| deleted job-*
! Group job-1 was passed over: it has just been used or deleted.
| deleted job-2
>>> refuse("DeleteGroups", "NON_EMPTY_GROUP")
$ groups delete --match '*' -y
! Group job-1 was passed over: it has just been used or deleted.
! Group my-job-3 was passed over: it has just been used or deleted.

## Nothing is deleted if the broker tells no idle times, or refuses
>>> alter("ListGroups", idle_ms=-2)
$ groups delete --idle 0s -y
! walrusmq groups delete: this broker doesn't say how long a group has been idle: that needs WalrusMQ 0.15 or later
= exit 1
>>> refuse("DeleteGroups", "GROUP_AUTHORIZATION_FAILED")
$ groups delete --match '*' -y
! walrusmq groups delete: deleting group job-*: GROUP_AUTHORIZATION_FAILED (the broker's ACLs don't allow this)
= exit 1
