"""A *mirror* is a topic that only ``walrusmq copy`` writes to. Its configs say so, and how it is doing."""

from collections.abc import Mapping
from typing import NamedTuple

COPY_CLIENT_ID = "walrusmq-copy"
"""A mirror takes the batches of this client, if its user has the right ALTER on the topic."""

SOURCE = "walrus.mirror"
FED_MS = "walrus.mirror.fed.ms"
LAG = "walrus.mirror.lag"
CONFIGS = (SOURCE, FED_MS, LAG)
DROPPED_MS = "walrus.mirror.dropped.ms"
"""When a mirror first dropped records with acks=0. The node sets it, and it outlasts the promotion."""


class Mirror(NamedTuple):
    """What the copy has said last about a mirror."""

    source: str
    fed_ms: int
    lag: int
    """How many offsets the source had beyond the mirror's at that time."""

    @classmethod
    def of(cls, configs: Mapping[str, str | None]) -> Mirror | None:
        """Read a topic's valid configs. None if it is no mirror."""
        source = (configs.get(SOURCE) or "").strip()
        return cls(source, int(configs.get(FED_MS) or 0), int(configs.get(LAG) or 0)) if source else None

    def as_configs(self) -> dict[str, str]:
        """The inverse of `of`."""
        return dict(zip(CONFIGS, map(str, self), strict=True))
