"""The CPU that reads cost WalrusMQ and Apache Kafka: ``python -m benchmarks.backlogs``. It needs Java and Maven.

WalrusMQ verifies each batch of a backlog before it sends it, and Kafka doesn't. So small batches cost more.
"""

import argparse
import contextlib
import os
from functools import partial

from benchmarks.compared_loads import EAGER, Bulk
from benchmarks.side_by_side import new_brokers, one_round, row
from benchmarks.starting import started
from benchmarks.target import Target
from benchmarks.throughput import consume

BACKLOGS = {
    "1 MB": Bulk(10_000, 1_000_000, 200_000_000),
    "16 KB": Bulk(5_000, 16_384, 60_000_000),
    "1 KB": Bulk(1_000, 1_100, 10_000_000),
}


def main() -> None:
    """Print a row for each size of batch."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=5, help="rounds for each row (default: %(default)s)")
    parser.add_argument("--warm-up", type=int, default=3, help="rounds before those (default: %(default)s)")
    options = parser.parse_args()
    with contextlib.ExitStack() as running:
        launches = running.enter_context(new_brokers({"fsync": "never"}, min(os.sched_getaffinity(0))))
        targets = [Target(launch[1], running.enter_context(started(*launch))[0].pid) for launch in launches]
        print("| load | unit | WalrusMQ | Kafka | ratio |\n| --- | --- | --- | --- | --- |")
        for size, bulk in BACKLOGS.items():
            with contextlib.ExitStack() as topics:
                reads = []
                for target in targets:
                    bulk.send(target, topic := topics.enter_context(target.topic()), 1, {})
                    reads.append(partial(consume, target, topic, bulk.volume_bytes // bulk.record_bytes, EAGER, 1000))
                rounds = [one_round(index, reads) for index in range(options.warm_up + options.runs)]
            print(row(f"a backlog in batches of {size}", "broker_cpu_s_per_gb", rounds[options.warm_up :]), flush=True)


if __name__ == "__main__":
    main()
