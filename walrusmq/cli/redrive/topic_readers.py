"""Names the groups that read a topic, for ``walrusmq redrive``."""

from __future__ import annotations

import asyncio

from walrusmq.cli.groups.lags import offsets_of_groups
from walrusmq.cli.groups.share_groups import SHARE
from walrusmq.cli.output.explanations import explained
from walrusmq.cli.parsing.commands import listed, tell
from walrusmq.client import Admin, ClientError

MAX_SEARCH_S = 5
"""Each group costs a request, and the names are only for information."""


class TopicReaders:
    """Looks the groups up once, when they are first needed."""

    def __init__(self, admin: Admin) -> None:
        self._admin = admin
        self._by_topic: dict[str, set[str]] | None = None

    async def tell(self, topic: str) -> None:
        """Print the groups that have offsets in a topic, as far as the user may see them."""
        if self._by_topic is None:
            self._by_topic = {}
            try:
                self._by_topic = await asyncio.wait_for(self._find(), MAX_SEARCH_S)
            except ClientError as error:
                tell(f"Those groups can't be named: {explained(error)}", err=True)
            except TimeoutError:
                tell("Naming those groups takes too long: `walrusmq groups list` shows them.", err=True)

        if names := self._by_topic.get(topic):
            tell(f"Groups with offsets in {topic}: {listed(names)}.", err=True)

    async def _find(self) -> dict[str, set[str]]:
        from walrusmq.cli.shown_listings import list_to_show
        from walrusmq.client.admin import listings

        protocols = listings.group_protocols((await list_to_show(self._admin, listings.GROUPS)).entries)
        shared = [name for name, protocol in protocols.items() if protocol == SHARE]
        others = [name for name, protocol in protocols.items() if protocol != SHARE]
        positions = await offsets_of_groups(self._admin.share_group_offsets, shared)
        offsets = await offsets_of_groups(self._admin.group_offsets, others)

        by_topic: dict[str, set[str]] = {}
        for name in protocols:
            for where in positions.get(name) or offsets.get(name) or ():
                by_topic.setdefault(where.topic, set()).add(name)

        return by_topic
