# `walrusmq bench`, with a clock that only its requests move.

## The figures follow from the times that the requests take
>>> from types import SimpleNamespace
>>> start(); limit("bench.ROUND_TRIPS", 4); limit("bench.AT_ONCE", 2)
>>> spent_s = [7]; limit("bench.clocks", SimpleNamespace(steady_s=lambda: sum(spent_s)))
>>> def slow():
...     pauses_s = iter([0.01, 0.008123, 0.002, 0.004, 0.006456])
...     edit("Produce", lambda _: spent_s.append(next(pauses_s)))
...     edit("Fetch", lambda _: spent_s.append(0.005), times=1)
...     watch("CreateTopics", lambda asked: asked.topics[0].num_partitions)
>>> slow()
$ bench --records 5 --size 10 --json
~ 0 s: CreateTopics 1
| {"records": 5, "record_bytes": 10, "produced_per_s": 500, "consumed_per_s": 1000, "p50_ms": 6.46, "p99_ms": 8.12}
>>> slow()
$ bench --records 1 --size 900000
~ 0 s: CreateTopics 1
| produce          100 records/s  90 MB/s
| consume          200 records/s  180 MB/s
| one by one, acknowledged  p50 6.46 ms, p99 8.12 ms
>>> admin.list_topics()
| []
