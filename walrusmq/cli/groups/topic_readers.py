"""Names the groups that read a topic, for ``walrusmq redrive`` and ``walrusmq topics purge``."""

import asyncio

from walrusmq.cli.groups.lags import offsets_of_groups
from walrusmq.cli.groups.share_groups import SHARE
from walrusmq.cli.output.explanations import explained
from walrusmq.cli.parsing.commands import tell
from walrusmq.client import Admin, ClientError, TopicPartition

MAX_SEARCH_S = 5
"""Each group costs a request."""

type Readers = dict[str, dict[TopicPartition, int]]
"""Each group's offsets in one topic."""


class TopicReaders:
    """Looks the groups up once, when they are first needed."""

    def __init__(self, admin: Admin) -> None:
        self._admin = admin
        self._by_topic: dict[str, Readers] | None = None
        self.are_unknown = False
        """Whether the search has failed."""
        self.share_groups: set[str] = set()
        self.stopped_groups: set[str] = set()

    async def of(self, topic: str) -> Readers:
        """The groups that have offsets in a topic. If they can't be found, this says so."""
        if self._by_topic is None:
            self._by_topic = {}
            self.are_unknown = True
            try:
                self._by_topic = await asyncio.wait_for(self._find(), MAX_SEARCH_S)
                self.are_unknown = False
            except ClientError as error:
                tell(f"The groups that read {topic} can't be named: {explained(error)}", err=True)
            except TimeoutError:
                tell(f"Naming the readers of {topic} takes too long: `walrusmq groups list` shows them.", err=True)

        return self._by_topic.get(topic, {})

    async def _find(self) -> dict[str, Readers]:
        from walrusmq.cli.shown_listings import list_to_show
        from walrusmq.client.admin import listings

        entries = (await list_to_show(self._admin, listings.GROUPS)).entries
        protocols = listings.group_protocols(entries)
        shared = [name for name, protocol in protocols.items() if protocol == SHARE]
        others = [name for name, protocol in protocols.items() if protocol != SHARE]
        positions = await offsets_of_groups(self._admin.share_group_offsets, shared)
        offsets = await offsets_of_groups(self._admin.group_offsets, others)

        self.share_groups = set(shared)
        self.stopped_groups = {name for name, state in listings.group_states(entries).items() if state == "Empty"}
        for name, found in positions.items():
            offsets[name] = {where: each.start_offset or 0 for where, each in (found or {}).items()}

        by_topic: dict[str, Readers] = {}
        for name, committed in offsets.items():
            for where, offset in (committed or {}).items():
                readers = by_topic.setdefault(where.topic, {})
                readers.setdefault(name, {})[where] = offset

        return by_topic
