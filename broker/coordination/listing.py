"""Goes through a node's shards for a listing of groups or transactions, and notes which of them it has covered."""

from collections.abc import AsyncIterator

from walrusmq.broker.coordination.effects import Shard
from walrusmq.broker.coordination.shards import Shards
from walrusmq.protocol.coverage import ListedShards
from walrusmq.protocol.errors import CoordinatorLoadInProgress


class ShardListing[S: Shard]:
    """Both ends of a move wait for its outcome, so that exactly one of them lists the shard.

    A shard whose move begins later is left to its old node, which the client has asked at about the same time.
    """

    def __init__(self, shards: Shards[S]) -> None:
        self._shards = shards
        self.covered = ListedShards(count=shards.log.count)

    async def __aiter__(self) -> AsyncIterator[S]:
        """Raises CoordinatorLoadInProgress if a shard takes too long to load."""
        shards = self._shards
        unsettled = {index for index in range(self.covered.count) if shards.is_unsettled(index)}
        for shard in shards.loaded:
            if shard.index not in unsettled:
                yield shard
                self._note_listed(shard)

        await shards.wait_until_settled(unsettled)
        if any(map(shards.is_loading_at, unsettled)):
            raise CoordinatorLoadInProgress(f"a partition of {shards.log.name} is still loading")

        for shard in shards.loaded:
            if shard.index in unsettled:
                yield shard
                self._note_listed(shard)

    def _note_listed(self, shard: S) -> None:
        if self._shards.is_up_to_date(shard):  # a dropped shard is emptied, maybe while it was being listed
            self.covered.indexes.append(shard.index)
