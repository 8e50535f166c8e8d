"""``walrusmq dev --demo``: a cluster to watch.

- `show` kills and restarts nodes, and says what the cluster does.
- `traffic` sends and reads records, and checks that none is missing.
- `keys` reads the keyboard.
"""

NODE_SETTINGS = {
    "monitor.check.ms": "200",
    "log.retention.check.interval.ms": "5000",
    "log.segment.delete.delay.ms": "1000",
    "offsets.topic.num.partitions": "3",
    "offsets.topic.segment.bytes": "1048576",
    "group.initial.rebalance.delay.ms": "0",
    "replica.rejoin.ms": "2000",
    "repair.delay.ms": "10000",
}
"""Short intervals, so that the demo shows in seconds what normally takes minutes, and old files are removed soon."""
MIN_NODES = 3
"""A smaller cluster can't survive the loss of a node."""
