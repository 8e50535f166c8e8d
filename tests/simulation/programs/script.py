"""What a seeded program does: how it reads, and which troubles it has."""

import random
from dataclasses import dataclass

from walrusmq.client import TopicPartition

WAYS = ("process", "async for", "process", "batches", "share process", "pipeline", "process", "share loop", "source")
TROUBLES = ("block", "freeze", "hang", "fail", "seek", "pause", "stop", "rebalance")

BUSY = [TopicPartition("busy", number) for number in range(2)]
"""These get more records than the program can handle, and all of its troubles."""
QUIET = TopicPartition("quiet", 0)

TROUBLE_S = 40
WORK_S = 0.2
HANG_S = 70
"""Also the length of a freeze: a single block that outlasts every session, lock and timeout."""
POLL_LIMIT_S = 20


@dataclass(frozen=True)
class Script:
    way: str
    troubles: tuple[str, ...]
    concurrency: int
    order: str
    keys: int
    block_s: float
    assignor: str | None
    """None stands for the new group protocol."""
    has_poll_limit: bool
    is_static: bool
    is_gathering: bool
    """Whether its batches span partitions."""

    @classmethod
    def draw(cls, seed: int, chance: random.Random) -> Script:
        way = WAYS[seed % len(WAYS)]
        return cls(
            way=way,
            troubles=tuple(chance.sample(TROUBLES, chance.randint(1, 4))),
            concurrency=chance.choice((1, 3, 8)) if "process" in way else 1,
            order=chance.choice(("key", "key", "partition", "none")) if way == "process" else "partition",
            keys=chance.choice((0, 3, 1000)),
            block_s=chance.choice((0.1, 1, 7)),
            assignor=chance.choice((None, None, "cooperative-sticky", "range")),
            has_poll_limit=chance.random() < 0.3 and way != "batches",
            is_static=chance.random() < 0.15,
            is_gathering=seed % 2 == 0,
        )

    @property
    def is_shared(self) -> bool:
        return self.way.startswith("share")

    def has(self, *troubles: str) -> bool:
        return any(trouble in self.troubles for trouble in troubles)
