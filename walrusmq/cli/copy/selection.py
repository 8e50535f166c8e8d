"""Chooses topics by their names, and finds out whether ACLs may hide some topics or groups from the user."""

import secrets
from collections.abc import Awaitable, Sequence
from fnmatch import fnmatchcase

from walrusmq.cli.copy import journal
from walrusmq.cli.copy.sides import Refused, Side
from walrusmq.cli.parsing.commands import Failed
from walrusmq.client.admin.descriptions import TopicDescription
from walrusmq.protocol.error_codes import ErrorCode

ALL = "*"
PROVIDERS = "__"
"""A provider's own topics begin with this, such as MSK's canary. A pattern takes them only if it begins so too."""
REFUSALS = frozenset({ErrorCode.TOPIC_AUTHORIZATION_FAILED, ErrorCode.GROUP_AUTHORIZATION_FAILED})


class Selection:
    """Names, and patterns with ``*`` and ``?``. No topic's name has those characters. No words mean all topics."""

    def __init__(self, words: Sequence[str], excluded: Sequence[str]) -> None:
        self._words = words = words or [ALL]
        self.patterns = [word for word in words if "*" in word or "?" in word]
        self.excluded = [*excluded]
        self.is_all = ALL in words
        self._stated = excluded

    @property
    def names(self) -> list[str]:
        """The topics that are named in full."""
        return [word for word in dict.fromkeys(self._words) if word not in self.patterns and not self._excludes(word)]

    def _excludes(self, name: str) -> bool:
        return any(fnmatchcase(name, pattern) for pattern in self.excluded)

    def matches(self, name: str) -> bool:
        """Whether a pattern takes this topic."""
        patterns = (each for each in self.patterns if each.startswith(PROVIDERS) or not name.startswith(PROVIDERS))
        return name != journal.TOPIC and not self._excludes(name) and any(fnmatchcase(name, each) for each in patterns)

    async def among(self, side: Side) -> dict[str, TopicDescription]:
        """The chosen topics that a cluster has."""
        named = await side.topics(*self.names) if self.names else {}
        for name, topic in named.items():
            if topic.is_internal or name == journal.TOPIC:
                raise Failed(f"{name} belongs to its cluster, and can't be copied")

        listed = await side.topics() if self.patterns else {}
        return {name: topic for name, topic in listed.items() if not topic.is_internal and self.matches(name)} | named

    async def find_typos(self, side: Side) -> list[str]:
        """What to say of each exclusion that matches none of a cluster's topics."""
        names = await side.topics() if self.patterns and self._stated else ()
        idle = (each for each in self._stated if names and not any(fnmatchcase(name, each) for name in names))
        return [f"--exclude {pattern} matches no topic of the {side.name}" for pattern in idle]

    async def may_miss_topics(self, side: Side) -> bool:
        """A listing leaves out what the user may not describe. So ask for a made-up topic that would match."""
        made_up = [pattern.replace("*", secrets.token_hex(8)).replace("?", "x") for pattern in self.patterns]
        return bool(made_up) and await _is_refused(side.topics(*made_up))


async def may_miss_groups(side: Side) -> bool:
    """A listing has all groups if the user may describe any group, or the cluster."""
    is_refused = await _is_refused(side.call(side.commits(secrets.token_hex(8), is_stable=False)))
    return is_refused and not await side.call(side.may_describe_cluster())


async def _is_refused(request: Awaitable[object]) -> bool:
    try:
        await request
    except Refused as failure:
        return failure.code in REFUSALS
    return False
