"""Topics whose logs have offsets without records, for ``test_log_shapes.py``.

Each function of `SHAPES` builds one, and notes in the `Log` what its readers must get.
"""

import shutil
import time
from dataclasses import dataclass, field
from itertools import count

from support.processes.broker_process import BrokerProcess
from support.processes.copying import place, read
from support.waiting import eventually
from support.wire.placing import placed

from walrusmq.blocking import Admin, Producer
from walrusmq.client import TopicPartition

COMPACTED = {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.001", "delete.retention.ms": "1"}
SEGMENT_ENTRIES = 3
KAFKAS_SEGMENT_MS = 200
SETTINGS = {
    "log.cleaner.backoff.ms": 50,
    "log.retention.check.interval.ms": 200,
    "group.initial.rebalance.delay.ms": 0,
    "offsets.topic.num.partitions": 1,
    "transaction.state.log.num.partitions": 1,
}


@dataclass
class Log:
    """Partition 0 of a topic, and what was written to it. Without a `node`, it is on Kafka."""

    topic: str
    bootstrap: str
    node: BrokerProcess | None
    values: dict[int, bytes] = field(default_factory=dict)
    """The records that the log still has, by offset."""
    aborted: set[int] = field(default_factory=set)
    markers: set[int] = field(default_factory=set)
    boundaries: set[int] = field(default_factory=set)
    """The offsets at which segments began."""
    open_producer: Producer | None = None
    """Its transaction holds back the readers of committed records."""

    def create(self, configs: dict[str, str]) -> None:
        small = {"walrus.segment.entries": SEGMENT_ENTRIES} if self.node else {"segment.ms": KAFKAS_SEGMENT_MS}
        stays_local = {"remote.storage.enable": "false"} if self.node else {}
        with Admin(self.bootstrap) as admin:
            admin.create_topic(self.topic, configs={"retention.ms": "-1", **stays_local, **small, **configs})

    def send(self, producer: Producer, key: str) -> int:
        value = f"value of {key} after {len(self.values)}".encode()
        offset = producer.send(self.topic, value, key=key).offset
        self.values[offset] = value
        return offset

    def end(self, isolation: str = "read_uncommitted") -> int:
        with Admin(self.bootstrap) as admin:
            return admin.find_offsets(self.topic, isolation_level=isolation)[TopicPartition(self.topic, 0)]

    def segments(self) -> list:
        with Admin(self.bootstrap) as admin:
            return admin.describe_segments(self.topic)

    def end_segment(self) -> None:
        """Wait until the full segment is sealed. Kafka does that at the next write."""
        self.boundaries.add(end := self.end())
        if self.node:
            eventually(lambda: self.segments()[-1].first_offset == end)
        else:
            time.sleep(1.5 * KAFKAS_SEGMENT_MS / 1000)

    def has_only_values(self) -> bool:
        return {each.offset: each.value for each in read(self.bootstrap, self.topic)} == self.values


def fill_table(log: Log, segments: list[str]) -> None:
    """Each letter is a key. A capital comes from a producer of its own, and a full stop deletes the key before it."""
    newest: dict[str, int] = {}
    with Producer(log.bootstrap) as producer:
        for segment in segments:
            for before, letter in zip(" " + segment, segment, strict=False):
                key = (before if letter == "." else letter).lower()
                replaced = newest.pop(key, None)
                if letter == ".":
                    producer.send(log.topic, None, key=key)
                elif letter.isupper():
                    with Producer(log.bootstrap) as own:
                        newest[key] = log.send(own, key)
                else:
                    newest[key] = log.send(producer, key)
                log.values.pop(replaced, None)
            log.end_segment()

        while not log.node and not log.has_only_values():  # Kafka compacts only when it has a new sealed segment
            log.send(producer, f"more after {len(log.values)}")
            log.end_segment()
    eventually(log.has_only_values)


def compacted(log: Log) -> None:
    """Segments have lost their ends, their beginnings or everything. The log ends with an expired tombstone."""
    log.create({**COMPACTED, "cleanup.policy": "compact,delete"})  # which isn't merged
    fill_table(log, ["abx", "xYZ", "cYZ", "XYd", "xyz", "ef."])


def merged(log: Log) -> None:
    log.create(COMPACTED)
    fill_table(log, [f"{letter}YZ" for letter in "abcdefghijklmnopqr"] + ["yz."])
    if log.node:
        eventually(lambda: len(log.segments()) < 10)


def transactions(log: Log) -> None:
    """Aborted transactions fill whole segments, and the last transaction is open."""
    log.create({})
    producer = log.open_producer = Producer(log.bootstrap, transactional_id=log.topic, transaction_timeout_ms=600_000)
    producer.start()
    for is_aborted in (False, True, True, False, True):
        producer.begin_transaction()
        offsets = [log.send(producer, key) for key in "ab"]
        (producer.abort_transaction if is_aborted else producer.commit_transaction)()
        log.aborted.update(offsets if is_aborted else ())
        log.markers.add(marker := offsets[-1] + 1)
        eventually(lambda: log.end() > marker)
        log.end_segment()

    producer.begin_transaction()
    log.send(producer, "open")


def _place(log: Log, *batches: tuple[int, ...]) -> None:
    place(log.bootstrap, log.topic, *(placed(*batch) for batch in batches))
    log.values |= {offset: b"%d" % offset for _, _, *offsets in batches for offset in offsets}


def copied(log: Log) -> None:
    """What ``copy`` leaves of markers and gaps: empty batches, in a row, alone in a segment, and at the end."""
    log.create({"walrus.segment.entries": "8"})
    _place(log, (0, 1), (1, 3, 1, 2), (3, 4), (4, 5), (5, 7, 6), (7, 8))
    log.end_segment()
    _place(log, (8, 1_000_000))
    log.end_segment()
    _place(log, (1_000_000, 1_000_001, 1_000_000), (1_000_001, 1_000_002), (1_000_002, 1_000_003))
    _place(log, (1_000_003, 1_000_004, 1_000_003), (1_000_004, 1_000_005), (1_000_005, 1_000_007))


def emptied(log: Log) -> None:
    """No record at all."""
    log.create({})
    _place(log, (0, 1), (1, 100_000))


def restored(log: Log) -> None:
    """The offsets have jumped after the first records, and again at the end."""
    log.create({})
    for turn in count():
        with Producer(log.bootstrap) as producer:
            last = [log.send(producer, key) for key in "ab"][-1]

        assert log.node.stop() == 0
        backup = log.node.data.rename(log.node.folder / f"backup-{turn}")
        shutil.copytree(backup, log.node.data)
        log.node.start()

        assert log.end() > last + 1
        log.boundaries.add(log.end())
        if turn:
            return


def salvaged(log: Log) -> None:
    """Corruption has taken the end of one segment, and the end of the log."""
    log.create({})
    with Producer(log.bootstrap, compression_type=None) as producer:
        for keys in ("abc", "def"):
            for key in keys:
                log.send(producer, f"salvaged {key}")
            log.end_segment()

    assert log.node.stop() == 0
    for offset in (2, 4, 5):
        value = log.values.pop(offset)
        (path,) = (each for each in log.node.data.glob("topics/*/*.log") if value in each.read_bytes())
        path.write_bytes(path.read_bytes().replace(value, value.upper()))
    log.node.start()
    eventually(log.has_only_values)


def stored(log: Log) -> None:
    """Only the object store has the sealed segments, with their empty batches."""
    log.node.stop()
    log.node.settings["remote.storage.url"] = (log.node.folder / "store").as_uri()
    (log.node.folder / "store").mkdir()
    log.node.start()

    log.create({"remote.storage.enable": "true", "local.retention.ms": "1", "walrus.segment.entries": "6"})
    for batches in ([(0, 2, 0, 1), (2, 3), (3, 4), (4, 5, 4), (5, 6)], [(6, 12)], [(12, 13, 12), (13, 14), (14, 18)]):
        _place(log, *batches)
        log.end_segment()
    eventually(lambda: not any(segment.nodes for segment in log.segments()[:-1]))


#: A restore makes the offsets of all topics jump, so it comes first. The open transaction must outlast no restart.
SHAPES = {
    each.__name__: each for each in (restored, salvaged, stored, compacted, merged, copied, emptied, transactions)
}
ON_KAFKA = ("compacted", "merged", "transactions")
