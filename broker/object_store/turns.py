"""Keeps *clones* out of this cluster's folder in the object store. A clone runs on copies of this cluster's disks.

    FOLDER/turns/NUMBER     the random name of its writer

A *turn* is such a numbered object. A cluster takes a turn by recording the next number and a new random name
in its metadata, and then creating the object with a conditional write. If a cluster and its clone both try, only one
write succeeds. The loser finds a turn that its metadata doesn't know, and `Claim` moves it to a new folder. The same
happens to a cluster whose disks were rolled back.
"""

import logging
import uuid
from typing import TYPE_CHECKING

from walrusmq.broker.bucket_interface import Bucket
from walrusmq.broker.metadata.store_claim import MAX_INDEX_DIGITS, BeginTurn, ClaimStore
from walrusmq.broker.object_store.bucket import ObjectArchived, ObjectMissing, StoreError

if TYPE_CHECKING:
    from walrusmq.broker.metadata.image import ClusterImage
    from walrusmq.broker.metadata.proposer import Proposer

logger = logging.getLogger("walrusmq.store")

TURNS = "turns"
KEPT_TURNS = 3
"""Several turns are kept, so that a listing finds at least one even while turns are being created and deleted."""
MAX_ATTEMPTS = 10
"""How often `Turns.verify` starts over, because other nodes of this cluster have taken turns meanwhile."""


class OtherWriter(StoreError):
    """Another cluster has taken a turn in this cluster's folder."""


def random_name() -> str:
    """A name that is never used twice."""
    return uuid.uuid4().hex[:12]


class Turns:
    """Takes and checks the cluster's turns in its folder. All calls may raise KafkaError.

    A turn is begun only after the previous turn is known to belong to this cluster.
    """

    def __init__(self, image: ClusterImage, proposer: Proposer, bucket: Bucket) -> None:
        self._proposer = proposer
        self._image = image
        self._bucket = bucket
        self.is_exclusive: bool | None = None
        """Whether the store refuses to create an object twice. None until this node has taken a turn."""

    async def verify(self, folder: str) -> list[int]:
        """Check that this cluster wrote the newest turn. Returns the turns that can be deleted. Raises OtherWriter."""
        image = self._image
        for _ in range(MAX_ATTEMPTS):
            lineage = image.store_lineage
            stored = await _list_turns(self._bucket, folder)
            newest = max(stored, default=0)

            if newest > lineage.turn:
                # This node's metadata may be behind. Committing an empty command brings it up to date.
                await self._proposer.propose(ClaimStore())
                is_own = False
            elif newest < lineage.turn:  # the turn is recorded, and its object isn't written yet or was deleted
                if await self._bucket.create(_key(folder, lineage.turn), lineage.writer.encode()):
                    # a clone may have taken later turns, and deleted this one as old
                    stored = await _list_turns(self._bucket, folder)
                is_own = max(stored, default=0) <= lineage.turn and await self._is_by(
                    folder, lineage.turn, lineage.writer
                )
            else:
                is_own = not newest or await self._is_by(folder, lineage.turn, lineage.writer)

            if image.store.folder != folder:
                break
            if is_own:
                return sorted(stored)[:-KEPT_TURNS]
            if newest >= lineage.turn and lineage.turn == image.store_lineage.turn:
                raise OtherWriter(f"another cluster writes in {folder}")
        raise StoreError("the cluster's folder or its turn keeps changing")

    async def begin(self, folder: str) -> None:
        """Write the next turn, which fences older clones. Raises OtherWriter if a clone wrote it first."""
        turn = self._image.store_lineage.turn + 1
        await self.verify(folder)

        await self._proposer.propose(BeginTurn(folder=folder, turn=turn, writer=random_name()))
        old = await self.verify(folder)
        if self.is_exclusive is None:
            await self._try_condition(folder)
        try:
            await self._bucket.delete([_key(folder, old_turn) for old_turn in old])
        except StoreError as error:  # the sweeper reports a store that deletes nothing
            logger.debug("old turns stay: %s", error)

    async def _try_condition(self, folder: str) -> None:
        key = trial_key(folder)
        self.is_exclusive = not (await self._bucket.create(key, b"") and await self._bucket.create(key, b""))
        if not self.is_exclusive:
            logger.warning(
                "the object store ignores conditional writes, so it can't tell this cluster from a clone for certain. "
                "This node only deletes objects that were stored since it started"
            )

    async def _is_by(self, folder: str, turn: int, writer: str) -> bool:
        try:
            return bytes(await self._bucket.get(_key(folder, turn))) == writer.encode()
        except ObjectArchived:  # an archived turn can't prove ownership
            return False
        except ObjectMissing:
            if self._image.store_lineage.turn == turn:
                raise
            return False


async def _list_turns(bucket: Bucket, folder: str) -> list[int]:
    names = [listed.key.rpartition("/")[2] async for some in bucket.list(f"{folder}/{TURNS}") for listed in some]
    return [int(name) for name in names if name.isascii() and name.isdigit() and len(name) <= MAX_INDEX_DIGITS]


async def newest_writer(bucket: Bucket, folder: str) -> str | None:
    """The name in a folder's newest turn. Empty if it has no turn, and None if that can't be read."""
    if not (turns := await _list_turns(bucket, folder)):
        return ""
    try:
        return bytes(await bucket.get(_key(folder, max(turns)))).decode(errors="replace")
    except ObjectMissing:
        return None


def trial_key(folder: str) -> str:
    """An empty object with which nodes try what the store does. Nobody reads it."""
    return f"{folder}/{TURNS}/trial"


def _key(folder: str, turn: int) -> str:
    return f"{folder}/{TURNS}/{turn:012}"
