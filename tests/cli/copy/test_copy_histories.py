"""``walrusmq copy`` in random histories: whenever it exits with 0, records and groups' positions are equal."""

import random
from contextlib import ExitStack
from typing import Any

import pytest
from support.processes.copying import SMALL, bounds, commit, committed, delete_records, killed_at, read
from support.seeds import seeds

from walrusmq.blocking import Admin, Producer
from walrusmq.cli import main
from walrusmq.cli.copy import chains, journal, partitions
from walrusmq.testing import Broker

STEPS = 45
GROUPS = ("g0", "g1", "g2")
KEYS = "abcdef"


class History:
    """One topic on a source and a target. Each value is unique, so it tells which source offset it had."""

    def __init__(self, stack: ExitStack, chance: random.Random, *, is_compacted: bool, keeps_offsets: bool) -> None:
        self.source, self.target = (stack.enter_context(Broker(**SMALL)) for _ in range(2))
        self.there, self.here = self.source.bootstrap_servers, self.target.bootstrap_servers
        self.producer = stack.enter_context(Producer(self.there, transactional_id="x"))
        self.admin = stack.enter_context(Admin(self.there))
        self.chance, self.is_compacted = chance, is_compacted
        self.options = [] if keeps_offsets else ["--renumber"]
        self.offsets: dict[bytes, int] = {}
        self.commits: dict[str, int] = {}
        self.sent = self.start = self.successes = 0
        policy = "compact" if is_compacted else "delete"
        self.source.create_topic("t", cleanup_policy=policy, delete_retention_ms=0, retention_ms=-1)

    def records(self) -> list[tuple[str, str | None]]:
        self.sent += 1
        values = [f"{self.sent}.{each}" for each in range(self.chance.randint(1, 4))]
        return [(self.chance.choice(KEYS), None if self.chance.random() < 0.25 else each) for each in values]

    def end(self) -> int:
        while self.admin.find_offsets("t") != (ends := self.admin.find_offsets("t", isolation_level="read_committed")):
            pass  # a marker is on its way
        return sum(ends.values())

    def note_offsets(self) -> None:
        self.end()
        self.offsets |= {each.value: each.offset for each in read(self.there, "t") if each.value}

    def write(self) -> None:
        for key, value in self.records():
            self.source.send("t", value, key=key)
        self.note_offsets()

    def transact(self) -> None:
        self.producer.begin_transaction()
        for key, value in self.records():
            self.producer.send("t", value, key=key)
        self.chance.choice([self.producer.commit_transaction, self.producer.abort_transaction])()
        self.note_offsets()

    def clean_source(self) -> None:
        if self.is_compacted:
            for _ in range(2):  # the second round removes the tombstones
                self.source.send("t", "filler", key="filler")
                self.source.clock.advance(seconds=1)
                self.source.compact()
        elif self.chance.random() < 0.5:
            self.start = self.chance.randint(self.start, self.end())
            delete_records(self.there, "t", self.start)

    def clean_target(self) -> None:
        self.target.compact()

    def commit(self) -> None:
        group, end = self.chance.choice(GROUPS), self.end()
        self.commits[group] = self.chance.randint(max(self.commits.get(group, 0), end - 6), end)
        commit(self.there, group, "t", self.commits[group])

    def interrupt(self) -> None:
        with killed_at(self.chance.randint(1, 6), arrives=self.chance.random() < 0.5):
            self.copy()

    def copy(self) -> None:
        if main(["copy", "t", "--from", self.there, "--to", self.here, *self.options]) == 0:
            self.successes += 1
            self.check(read(self.there, "t"), read(self.here, "t", "read_uncommitted"))
            return
        assert self.start, "only records that the source has deleted may make it fail"
        with Admin(self.here) as admin:
            admin.delete_topic("t")

    def check(self, theirs: list[Any], ours: list[Any]) -> None:
        if not self.options:
            assert all(self.offsets[each.value] == each.offset for each in ours if each.value and each.key != b"filler")
            assert bounds(self.here, "t")[1] == bounds(self.there, "t")[1]
            assert {group: committed(self.here, group) for group in self.commits} == self.commits
        if self.is_compacted:
            assert table(ours) == table(theirs)
            theirs = [each for each in theirs if table(theirs).get(each.key) == each.value]
        else:
            assert contents(ours[len(ours) - len(theirs) :]) == contents(theirs)
            all_values, copied = sorted(self.offsets, key=self.offsets.__getitem__), values_without_filler(ours)
            assert copied == all_values[len(all_values) - len(copied) :], "a hole, or a record twice"
        for group, offset in self.commits.items():
            position = committed(self.here, group)
            unread = values_without_filler([each for each in ours if each.offset >= position])
            assert set(unread) >= set(values_without_filler([each for each in theirs if each.offset >= offset])), (
                "it skips"
            )
            assert all(self.offsets[each] >= offset for each in unread), "it reads again"


def contents(records: list[Any]) -> list[Any]:
    return [each._replace(offset=0) for each in records]


def values_without_filler(records: list[Any]) -> list[bytes]:
    return [each.value for each in records if each.value and each.key != b"filler"]


def table(records: list[Any]) -> dict[bytes, bytes]:
    return {key: value for key, value in {each.key: each.value for each in records}.items() if value is not None}


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(2, 300))
@pytest.mark.parametrize("keeps_offsets", [False, True])
def test_after_each_exit_with_0_records_and_positions_are_equal(
    seed: int, keeps_offsets: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(partitions, "MAX_BATCH_RECORDS", 3)
    monkeypatch.setattr(chains, "SPANS_PER_BLOCK", 2)
    monkeypatch.setattr(journal, "TAKEOVER_S", 0)
    chance = random.Random(seed)
    with ExitStack() as stack:
        history = History(stack, chance, is_compacted=bool(seed % 2), keeps_offsets=keeps_offsets)
        steps = [history.write, history.transact, history.commit, history.copy, history.clean_source] * 2
        for _ in range(STEPS):
            step = chance.choice([*steps, history.clean_target, history.interrupt, history.interrupt])
            print(step.__name__)
            step()
        history.copy()
        history.copy()
    assert history.successes
