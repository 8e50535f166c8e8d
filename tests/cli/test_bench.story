# `walrusmq bench`. Each request takes so long here that the figures are known. (medium)

## The figures follow from the times that the requests take
>>> start(); limit("bench.ROUND_TRIPS", 4); limit("bench.AT_ONCE", 2); mask(r"(?<=\d\d)\d(\.\d+)?(?= ms|, \"p99|})")
>>> def slow():
...     pauses_s = iter([1, 0.8, 0.2, 0.4, 0.6])
...     before("Produce", lambda: sleep(next(pauses_s)))
...     before("Fetch", lambda: sleep(0.5))
...     watch("CreateTopics", lambda asked: asked.topics[0].num_partitions)
>>> slow()
$ bench --records 5 --size 10 --json
~ 0 s: CreateTopics 1
| {"records": 5, "record_bytes": 10, "produced_per_s": 5, "consumed_per_s": 10, "p50_ms": 60xxx, "p99_ms": 80xxx}
= after 3 s
>>> slow()
$ bench --records 1 --size 900000
~ 0 s: CreateTopics 1
| produce            1 records/s  1 MB/s
| consume            2 records/s  2 MB/s
| one by one, acknowledged  p50 60xxx ms, p99 80xxx ms
= after 3 s
>>> admin.list_topics()
| []
