# `walrusmq register`, `put` and `get`.
>>> start(group_initial_rebalance_delay_ms=0)

## Each cursor gets each entry once
$ put jobs a
! walrusmq put: there is no topic jobs: `walrusmq topics list -b 127.0.0.1:19091` shows them
= exit 1
$ get jobs
! walrusmq get: there is no topic jobs: `walrusmq topics list -b 127.0.0.1:19091` shows them
= exit 1
$ register jobs
| OK
$ register jobs --json
| {"topic": "jobs"}
$ register 'bad name'
! walrusmq register: creating topic bad name: Topic name is invalid: 'bad name' contains one or more characters other than ASCII alphanumerics, '.', '_' and '-'
= exit 1
$ put jobs a
| OK
$ put jobs b --json
| {"topic": "jobs", "partition": 0, "offset": 1}
$ get jobs
| a
% get jobs
| 0:1  b
$ get jobs
! EMPTY
= exit 1
>>> show_settings(Consumer)
$ get jobs --cursor other --json
~ Consumer('jobs', commit_metadata='walrusmq:cursor', enable_auto_commit=False, group='other', group_protocol='classic', unreachable_timeout_ms=30000)
| {"topic": "jobs", "partition": 0, "offset": 0, "timestamp": 1769860800000, "key": null, "value": "a"}
>>> limit("queue.ASSIGNMENT_TIMEOUT_S", 2); alter("SyncGroup", assignment=b"")
$ get jobs --cursor other
~ Consumer('jobs', commit_metadata='walrusmq:cursor', enable_auto_commit=False, group='other', group_protocol='classic', unreachable_timeout_ms=30000)
! walrusmq get: other readers have held jobs for 2 s: try again
= exit 1 after 2 s
