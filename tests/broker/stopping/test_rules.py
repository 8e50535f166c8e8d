"""Which partitions a stopping node may move, and which of them depend on it."""

from types import SimpleNamespace

import pytest

from walrusmq.broker.metadata.topics import OFFSETS_TOPIC, TRANSACTIONS_TOPIC
from walrusmq.broker.stopping.draining import count_dependent_partitions
from walrusmq.broker.stopping.partition_mover import IN_USE_MS, is_in_use, may_move
from walrusmq.runtime.timing.time_slicer import run_to_end
from walrusmq.segments.log_config import LogConfig


def led_partition(name="t", *, written_s=0.0, age_ms=0, is_replicated=True, position=1, **config):
    """``age_ms`` is how long ago its file was written, or None if the file is gone."""

    def modified_ms(path):
        if age_ms is None:
            raise FileNotFoundError(path)
        return 50_000 - age_ms

    segment = SimpleNamespace(is_replicated=is_replicated)
    return SimpleNamespace(
        name=name,
        is_gone=False,
        is_open=True,
        config=SimpleNamespace(**{"is_reserved": False, "rotates": False, "rotates_leader": False} | config),
        followers=SimpleNamespace(written_s=written_s) if is_replicated else None,
        log=SimpleNamespace(segment=segment, position=position, file=SimpleNamespace(path=name)),
        resources=SimpleNamespace(
            clock=SimpleNamespace(now_ms=lambda: 50_000), files=SimpleNamespace(modified_ms=modified_ms)
        ),
    )


@pytest.mark.parametrize(
    ("facts", "can_move", "is_used"),
    [
        ({}, True, True),
        ({"age_ms": IN_USE_MS - 1}, True, True),
        ({"age_ms": IN_USE_MS}, True, False),
        ({"age_ms": None}, True, False),
        ({"position": 0}, True, False),
        ({"is_replicated": False}, False, False),
        ({"is_replicated": False, "rotates_leader": True}, True, True),
        ({"is_replicated": False, "rotates": True}, False, False),
        ({"is_replicated": False, "is_reserved": True}, False, False),
        ({"is_replicated": False, "is_reserved": True, "rotates": True}, True, True),
    ],
)
def test_a_partition_is_in_use_if_it_may_move_and_was_written_lately(facts, can_move, is_used):
    partition = led_partition(**facts)
    assert (may_move(partition), is_in_use(partition)) == (can_move, is_used)
    partition.is_open = False
    assert not is_in_use(partition)


@pytest.mark.parametrize(
    ("name", "assigned", "then", "staying", "count"),
    [
        ("t", (2, 1, 3), None, {2, 3}, 0),
        ("t", (2, 1, 3), None, {2}, 1),
        ("t", (2, 1), None, {2}, 0),
        ("t", (2, 1), None, {3}, 1),
        ("t", (2, 3), None, set(), 0),
        ("t", (1,), None, {2, 3}, 0),
        ("t", (1,), (2,), {2, 3}, 0),
        ("t", (1, 2), (3, 2), {3}, 1),
        ("t", (1, 2), (3, 2), {2, 3}, 0),
        ("t", (2, 4), (3, 2), {3}, 0),
        (OFFSETS_TOPIC, (1,), (1,), {2, 3}, 0),
        (OFFSETS_TOPIC, (1,), (2,), {2, 3}, 1),
        (TRANSACTIONS_TOPIC, (1,), (2,), {2, 3}, 1),
    ],
)
async def test_a_partition_depends_on_a_node_if_the_others_lack_what_they_could_have(
    bench, name, assigned, then, staying, count
):
    bench.build(4).create(name, *assigned, partitions=2)
    for index in range(2 if then else 0):
        bench.roll(name, *then, index=index)
    assert run_to_end(count_dependent_partitions(1, staying, bench.image, lambda _: LogConfig())) == 2 * count
