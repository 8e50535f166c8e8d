"""How far compaction may go while the object store lacks some of a partition's segments."""

import sys
from typing import NamedTuple


class StoreLimit(NamedTuple):
    """What the object store allows a round of compaction, so that the partition can be restored."""

    end_offset: int = sys.maxsize
    """The round must not use the records from here on."""
    is_store_behind: bool = False
    """Whether the round goes ahead without the uploads. It must then keep all tombstones."""


NO_LIMIT = StoreLimit()
STORE_IS_BEHIND = StoreLimit(is_store_behind=True)
