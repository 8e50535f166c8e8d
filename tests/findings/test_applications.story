# The rules about producers, groups, transactions, load and single nodes.
>>> from walrusmq.findings.applications import *
>>> from walrusmq.findings import nodes, stuck_groups as stuck
>>> from walrusmq.findings.finding import *
>>> from walrusmq.findings.lags import COMMIT_PAUSE_S
>>> from walrusmq.findings.trends import Outlook, Trend
>>> from walrusmq.protocol.messages.clients import *
>>> def lines(findings):
...     return [f"{'remark' if isinstance(found, Remark) else found.verdict}: {found.what} [{found.advice}]" for found in findings]
>>> def judge(*lags, stuck=(), **report):
...     return lines(about_applications([ClientReport(node_id=1, **report)], stuck, lags))
>>> def late(group="g", members=1, seconds=600, **more):
...     return Lag(group, "t", members, 10, seconds, **more)

## Groups that are behind
>>> judge(late(seconds=BEHIND_S), late("fine", seconds=BEHIND_S - 1), late("unknown", seconds=None))
| warning: group g is 30 seconds behind in t [`walrusmq groups describe g` shows whether its offsets move. If they do, it may need more consumers]
>>> judge(late("a", 0, ROUTINE_PAUSE_S), late("b", 0, ROUTINE_PAUSE_S + 1), late("c", 1, 120), late("d", 0), late("a", 0, 119))
| warning: group c is 2 minutes behind in t [`walrusmq groups describe c` shows whether its offsets move. If they do, it may need more consumers]
| warning: group b is 26 hours behind in t. None of its consumers is running [start them. If the group is no longer needed, run `walrusmq groups delete b`]
| remark: group a is 26 hours behind in t. None of its consumers is running [start them. If the group is no longer needed, run `walrusmq groups delete a`]
| remark: there is 1 more lagging group [`walrusmq groups list` shows how far each is behind]
>>> judge(late("a", 0, is_blocked=True), late("walrusmq-redrive", 0))
| warning: group a is 10 minutes behind in t. Its next records are on a node that is down [start that node]
| remark: group walrusmq-redrive is 10 minutes behind in t [this group is the position of `walrusmq redrive t`, which takes the next records]
>>> judge(late("a", 0), late("b"), late("c"), late("d"), late("e"))
| warning: group b is 10 minutes behind in t [`walrusmq groups describe b` shows whether its offsets move. If they do, it may need more consumers]
| warning: group c is 10 minutes behind in t [`walrusmq groups describe c` shows whether its offsets move. If they do, it may need more consumers]
| warning: group d is 10 minutes behind in t [`walrusmq groups describe d` shows whether its offsets move. If they do, it may need more consumers]
| warning: there are 2 more lagging groups [`walrusmq groups list` shows how far each is behind]
>>> judge(late(trend=Trend(100, 20, 10), waiting=(0, 1, 2, 3)))
| warning: group g is 10 minutes behind in t. It is catching up, with about 10 seconds left: it reads 20 records a second, and 10 arrive. Records wait in t-0, t-1, t-2 and 1 more while their consumer works on other partitions [let it work. `walrusmq groups describe g` shows its progress]
>>> judge(late(trend=Trend(100, 10, 20), waiting=(1,)))
| warning: group g is 10 minutes behind in t. It is falling behind: it reads 10 records a second, and 20 arrive. Records wait in t-1 while their consumer works on other partitions [read its log, in case it has paused those. If not, it may need more consumers: see `walrusmq groups describe g`]
>>> judge(late(trend=Trend(100, 9.5, 10)))
| warning: group g is 10 minutes behind in t. It is only keeping pace: it reads 9.5 records a second, and 10 arrive [it may need more consumers, or faster ones. `walrusmq groups describe g` shows who reads each partition]
>>> idle = [PartitionOwner(client_id="app", host="h")]
>>> judge(late(trend=Trend(100, 1, 9.94)), fully_spread=[FullySpreadTopic(group_id="g", topic="t", partitions=2, idle_count=3, idle=idle)])
| warning: group g is 10 minutes behind in t. It is falling behind: it reads 1 records a second, and 9.9 arrive. It has 3 idle members, without a partition: app at h and 2 more [it needs faster consumers or more partitions: with 2 partitions, another consumer would be idle. `walrusmq topics alter t --partitions 5` spreads only new records, and moves keys to other partitions]
>>> judge(late(), fully_spread=[FullySpreadTopic(group_id="g", topic="t", partitions=2)])
| warning: group g is 10 minutes behind in t [`walrusmq groups describe g` shows whether its offsets move. If they do, it needs faster consumers or more partitions: with 2 partitions, another consumer would be idle. `walrusmq topics alter t --partitions 4` spreads only new records, and moves keys to other partitions]
>>> judge(late(), load=NodeLoad(wait_ms=1000))
| warning: node 1 is overloaded: requests wait 1 s before it reads them, and it uses 0% of a CPU core [give the busiest clients a quota, or add nodes. A node can use a whole core, so check its CPU limit, its disk and its links too. `walrusmq clients` shows each connection's rates]
| warning: group g is 10 minutes behind in t [deal with the overloaded node first: records may already be old when they are stored]
# Without members, a job is slow only if it was already behind at its last commit.
>>> judge(late("a", 0, 3600, standalone_commit_age_s=COMMIT_PAUSE_S + 1), late("b", 0, standalone_commit_age_s=571), late("c", 0, standalone_commit_age_s=570))
| warning: group c is 10 minutes behind in t. It has no members, but committed 9 minutes ago [its consumers may assign partitions to themselves, as Flink does. `walrusmq groups describe c` shows whether its offsets move. If they do, it may be too slow]
| remark: group a is 60 minutes behind in t. None of its consumers is running [start them. If the group is no longer needed, run `walrusmq groups delete a`]
| remark: group b is 10 minutes behind in t. It has no members, but committed 9 minutes ago [its consumers may assign partitions to themselves, as Flink does. `walrusmq groups describe b` shows whether its offsets move. If they do, it may be too slow]

## Groups that flap, are stuck or have dropped a topic
>>> flapping = [FlappingGroup(group_id=name, rounds=1200, during_ms=90_000, cause="a left") for name in "gh"]
>>> judge(late(), flapping_groups=flapping, read_rates=[ReadRate(group_id="h", topic="t")], groups_left_out=2)
| warning: group g rebalances all the time: a member came and went 1,200 times in 1m30s. Last, a left [a consumer may crash and restart, or take too long between polls: read its log. `walrusmq groups describe g` shows the causes. If it fails at one record, `walrusmq groups skip g` shows the next records, and can skip one]
| warning: group h rebalances all the time: a member came and went 1,200 times in 1m30s. Last, a left [a consumer may crash and restart, or take too long between polls: read its log. `walrusmq groups describe h` shows the causes]
| warning: 2 groups weren't checked for progress, because there are too many offsets [`walrusmq groups list` shows how far each is behind]
>>> unmoved = [
...     UnmovedOffsets(group_id="g", topic="t", indexes=[4, 1, 2, 3, 0], offsets=[9, 8, 7, 6, 5], waiting=[0, 1], owners=[PartitionOwner(client_id="a", indexes=[0]), PartitionOwner(client_id="b", host="h", indexes=[1])]),
...     UnmovedOffsets(group_id="f", topic="t", indexes=[0], offsets=[1]),
... ]
>>> suspects = stuck.list_suspects([ClientReport(unmoved=unmoved)])
>>> backlogs = [stuck.Backlog(each, each.offset == 7, is_behind_elsewhere=each.offset != 8) for each in suspects]
>>> judge(late(), stuck=list(stuck.find_stuck_groups(backlogs)))
| warning: group f has members, but hasn't moved for a minute while records wait: t-0 at offset 1 [it may only be slow, so read its log first. If it fails at one record, `walrusmq groups skip f` shows the next records, and can skip one]
| warning: group g has members, but hasn't moved for a minute while its lag grows: t-1 at offset 8, t-2 at offset 7, t-3 at offset 6 and 1 more. Its client is b at h [it may only be slow, so read its log first. If it fails at one record, `walrusmq groups skip g` shows the next records, and can skip one]
>>> lines(stuck_groups([stuck.StuckGroup(str(number), {}, "", False) for number in range(22)]))[-1]
| warning: there are 2 more stuck groups [`walrusmq groups list` shows how far each is behind]
>>> new = [late(name, seconds=0, unknown_partitions=int(name != "f")) for name in "fedcba"]
>>> judge(*new, uncommitted=[UncommittedTopic(group_id=name, topic="t") for name in "bcdef"])
| warning: group b has members, but has committed nothing in t, so its lag is unknown [that is normal if it waits for its first new record, or keeps offsets elsewhere. If it fails at one record, `walrusmq groups skip b` shows the next records, and can skip one]
| warning: group c has members, but has committed nothing in t, so its lag is unknown [that is normal if it waits for its first new record, or keeps offsets elsewhere. If it fails at one record, `walrusmq groups skip c` shows the next records, and can skip one]
| warning: group d has members, but has committed nothing in t, so its lag is unknown [that is normal if it waits for its first new record, or keeps offsets elsewhere. If it fails at one record, `walrusmq groups skip d` shows the next records, and can skip one]
| warning: there is 1 more such group [`walrusmq groups list` shows how far each is behind]
>>> judge(*[Lag(name, "t", int(name == "d"), 0, uncommitted=(1, 2, 3, 4)) for name in ("a", "b", "c", "d", "walrusmq-get")])
| remark: group d has no committed offset for the records in t-1, t-2, t-3 and 1 more, so its lag is unknown [by their auto.offset.reset, its consumers either read those records or skip them. `walrusmq groups describe d` shows each partition]
| remark: group a has no committed offset for the records in t-1, t-2, t-3 and 1 more, so its lag is unknown [by their auto.offset.reset, its consumers either read those records or skip them. `walrusmq groups describe a` shows each partition]
| remark: group b has no committed offset for the records in t-1, t-2, t-3 and 1 more, so its lag is unknown [by their auto.offset.reset, its consumers either read those records or skip them. `walrusmq groups describe b` shows each partition]
| remark: there is 1 more such group [`walrusmq groups list` shows how far each is behind]
>>> judge(*[Lag(name, "t", 1, int(name != "a"), is_dropped=True) for name in "edcba"])
| warning: group b has unread records in t, but none of its members subscribes to that topic [if that is intended, run `walrusmq groups delete-offsets b --topic t`]
| warning: group c has unread records in t, but none of its members subscribes to that topic [if that is intended, run `walrusmq groups delete-offsets c --topic t`]
| warning: group d has unread records in t, but none of its members subscribes to that topic [if that is intended, run `walrusmq groups delete-offsets d --topic t`]
| warning: there is 1 more such topic [deal with these, and the next are named]

## Producers, transactions and load
>>> brief = ClientReport(one_record_producers=[OneRecordProducer(client_id="cron", principal="User:a", host="h", topic=name, connections=600) for name in "tu"])
>>> lines(about_applications([brief, brief], [], [])); lines(one_record_producers([brief], "u"))
| warning: client cron of User:a at h makes a new producer for each record: 1,200 connections in the last minute wrote one record each to t [make one producer when the program starts, and share it. Each new one must connect and ask for metadata]
| warning: client cron of User:a at h makes a new producer for each record: 1,200 connections in the last minute wrote one record each to u [make one producer when the program starts, and share it. Each new one must connect and ask for metadata]
| warning: client cron of User:a at h makes a new producer for each record: 600 connections in the last minute wrote one record each to u [make one producer when the program starts, and share it. Each new one must connect and ask for metadata]
>>> lines(long_transactions([OpenTransaction("a", LONG_OPEN_MS, []), OpenTransaction("b", LONG_OPEN_MS - 1, [])]))
| warning: the transaction of a has held readers back for 30 s [`walrusmq transactions describe a` shows it, and `walrusmq transactions abort a` ends it]
>>> lines(long_transactions(OpenTransaction(name, 1_000_000 * len(name), list("dcba")) for name in ("a", "bbb", "cc", "dddd")))
| warning: the transaction of dddd has held readers back for 4,000 s, in a, b, c and 1 more [`walrusmq transactions describe dddd` shows it, and `walrusmq transactions abort dddd` ends it]
| warning: the transaction of bbb has held readers back for 3,000 s, in a, b, c and 1 more [`walrusmq transactions describe bbb` shows it, and `walrusmq transactions abort bbb` ends it]
| warning: the transaction of cc has held readers back for 2,000 s, in a, b, c and 1 more [`walrusmq transactions describe cc` shows it, and `walrusmq transactions abort cc` ends it]
| warning: there is 1 more long transaction [`walrusmq transactions list` shows them]
>>> def busy(request_bytes, **more):
...     return BusyClient(host="h", requests_per_s=1000, bytes_per_s=1000 * request_bytes, **more)
>>> judge(load=NodeLoad(wait_ms=999, cpu_share=0.95, requests_per_s=499)); judge(load=NodeLoad(cpu_share=0.94, requests_per_s=500))
| []
| []
>>> judge(load=NodeLoad(cpu_share=0.95, requests_per_s=500, clients=[busy(16_384, client_id="a", lacks_idempotence=True)], topics=["t", "u"]))
| warning: node 1 is overloaded: it uses 95% of a CPU core. Busiest clients: a at h (1,000 requests/s, 16.4 MB/s). Topics: t, u [give the busiest clients a quota, or add nodes. `walrusmq clients` shows each connection's rates]
>>> judge(load=NodeLoad(wait_ms=900_000, cpu_share=1.2, clients=[busy(16_383, lacks_idempotence=True), busy(1, writes=True)]))
| warning: node 1 is overloaded: requests wait 900 s before it reads them, and it uses 100% of a CPU core. Busiest clients: one without an id at h (1,000 requests/s, 16.4 MB/s), one without an id at h (1,000 requests/s, 0.0 MB/s) [before you add nodes, make the producers batch: set enable.idempotence=true, or raise linger.ms. `walrusmq clients` shows each connection's rates]
>>> judge(load=NodeLoad(wait_ms=1000, cpu_share=0.5, clients=[busy(1, writes=True), busy(1)]))
| warning: node 1 is overloaded: requests wait 1 s before it reads them, and it uses 50% of a CPU core. Busiest clients: one without an id at h (1,000 requests/s, 0.0 MB/s), one without an id at h (1,000 requests/s, 0.0 MB/s) [before you add nodes, make the producers batch: raise linger.ms and batch.size. A node can use a whole core, so check its CPU limit, its disk and its links too. `walrusmq clients` shows each connection's rates]
>>> judge(load=NodeLoad(wait_ms=1000, cpu_share=1, clients=[busy(1)]))
| warning: node 1 is overloaded: requests wait 1 s before it reads them, and it uses 100% of a CPU core. Busiest clients: one without an id at h (1,000 requests/s, 0.0 MB/s) [before you add nodes, make the clients ask less often: raise fetch.min.bytes, and commit in batches. `walrusmq clients` shows each connection's rates]

## Single nodes
>>> from walrusmq.protocol.messages.describe_cluster import PortSecurity
>>> from walrusmq.runtime.disk.disk_space import DiskSpace
>>> def examine(*facts):
...     return lines(nodes.about_nodes([nodes.NodeFacts(node_id=number, **each) for number, each in enumerate(facts, 1)]))
>>> examine({}); examine(*({"clock_ahead_ms": ahead_ms} for ahead_ms in (0, -1000, 1001, -500_000)))
| []
| ok: the clock of node 1 agrees with this machine's []
| ok: the clock of node 2 agrees with this machine's []
| warning: the clock of node 3 is 1.0 s ahead [sync the clocks with NTP, for example using chrony]
| warning: the clock of node 4 is 500.0 s behind [sync the clocks with NTP, for example using chrony]
>>> [nodes.clock_ahead_ms(clock_ms, began_ms=10, ended_ms=20) for clock_ms in (9, 10, 20, 21)]
| -1
| 0
| 0
| 1
>>> examine({"disks": {"unknown": DiskSpace(-1, 0), "full": DiskSpace(3 << 20, 1), "small": DiskSpace(1 << 30, 100 << 30), "low": DiskSpace(4 << 30, 100 << 30), "roomy": DiskSpace(50 << 30, 100 << 30)}})
| problem: the disk of node 1 is full (3 MB free in full): it takes no segments [make room: delete topics, or lower their retention.ms. A segment goes once its newest record has expired. A node needs 64 MB free]
| warning: node 1 has 1.0 GiB free of 100.0 GiB in small [make room: delete topics, or lower their retention.ms. A segment goes once its newest record has expired]
| warning: node 1 has 4.0 GiB free of 100.0 GiB in low [make room: delete topics, or lower their retention.ms. A segment goes once its newest record has expired]
| ok: node 1 has 50.0 GiB free of 100.0 GiB in roomy []
>>> examine({"problems": ["a"], "store_problems": ["b"], "set_aside_count": 2, "unstored_age_ms": 0}, {"unstored_age_ms": 2_000_999})
| problem: node 1: a [the node's log says more]
| warning: node 1 has set aside 2 damaged or unknown files [its log says whether records are lost. Check each file in topics/set-aside, and then delete it]
| problem: node 1: b [producers go on, and the nodes keep what isn't stored yet. Check the store, and the remote.storage settings]
| ok: node 1: all its records are in the object store []
| ok: node 2: the oldest record that isn't in the object store is 2,000 s old []
>>> ports = [PortSecurity(name=name, address="h:1", who="all", exposure=exposure, advice=advice) for name, exposure, advice in (("a", 1, "x"), ("b", 2, "y"), ("c", 3, ""))]
>>> examine({"port_security": ports[:1]}, {"port_security": ports[1:]})
| ok: a of node 1 (h:1) lets in all []
| ok: b of node 2 (h:1) lets in all []
| ok: c of node 2 (h:1) lets in all []
| warning: the weakest port: b of node 2 (h:1) lets in all [y]
>>> examine({"enforces_acls": True}, {}, {"enforces_acls": False}); examine({"enforces_acls": True}, {}); examine({"enforces_acls": False})
| problem: some nodes enforce ACLs, and these let every user do everything: 3 [set authorizer and super.users alike on all nodes]
| []
| []
>>> mixed = [ok("a"), warning("c", "x"), problem("d", "y"), warning("b", ""), ok("a")]
>>> lines(worst_first(mixed)); lines(from_wire(to_wire(mixed)))
| problem: d [y]
| warning: c [x]
| warning: b []
| ok: a []
| warning: c [x]
| warning: d [y]
| warning: b []

## Durations and headings
>>> from walrusmq.findings.wording import *
>>> " / ".join(map(roughly, (0.4, 1.4, 2, 119, 120, 7199, 7200, 172_799, 172_800)))
| 0 seconds / 1 second / 2 seconds / 119 seconds / 2 minutes / 119 minutes / 2 hours / 47 hours / 2 days
>>> " / ".join(map(duration_text, (-1, 0, 59.9, 60, 61, 3599, 3600, 3659, 3660, 86_399, 86_400, 90_000)))
| 0s / 0s / 59s / 1m / 1m1s / 59m59s / 1h / 1h / 1h1m / 23h59m / 1d / 1d1h
>>> [Trend(90, read_per_s, 100).describe() for read_per_s in (94, 95, 105, 106)]
| falling behind: it reads 94 records a second, and 100 arrive
| only keeping pace: it reads 95 records a second, and 100 arrive
| only keeping pace: it reads 105 records a second, and 100 arrive
| catching up, with about 15 seconds left: it reads 106 records a second, and 100 arrive
>>> trends = [{}, {"a": Trend(1, 2, 1)}, {"a": Trend(1, 2, 1), "b": Trend(1, 1, 1)}, {"a": Trend(1, 1, 2), "b": Trend(1, 1, 1)}]
>>> [f"{Outlook(trends=each).heading}, or in part {Outlook(trends=each, is_partial=True).heading}" for each in trends]
| None, or in part None
| catching_up, or in part None
| steady, or in part None
| falling_behind, or in part falling_behind
>>> outlook = Outlook({TopicPartition("t", 1)}, {TopicPartition("t", 0)}, trends[2], is_partial=True)
>>> outlook.heading; Outlook.from_wire(outlook.to_wire()) == outlook
| stuck
| True

## Arrivals are counted between the ends that were seen
>>> from walrusmq.findings.arrivals import Arrivals
>>> arrivals = Arrivals([(25_000, 100), (0, 900), (10_000, 400), (12_000, 500)])
>>> arrivals.oldest_end, Arrivals([]).oldest_end, [arrivals.end_before(age_ms) for age_ms in (0, 1, 25_000, 25_001)]
| (100, 0, [900, 500, 100, None])
>>> [arrivals.has_waited(offset, age_ms) for offset, age_ms in ((99, 25_000), (100, 25_000), (0, 25_001))]
| True
| False
| None
>>> [f"{rate:.2f}" for gaps in ((), [(200, 300), (600, 650)]) for rate in arrivals.rates(gaps)]
| 32.82
| 32.31
| 32.00
| 27.95
| 26.73
| 26.00
>>> Arrivals([]).rates(), Arrivals([(1, 5), (90_000, 0)]).rates()
| ([], [])
