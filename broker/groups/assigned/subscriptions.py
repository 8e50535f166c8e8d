"""Resolves the topic names and regular expressions (*patterns*) in a group's subscriptions to existing topics."""

from collections import deque
from collections.abc import Callable, Iterable, Mapping
from functools import reduce
from hashlib import blake2b
from itertools import islice
from operator import xor
from typing import NamedTuple

from walrusmq.broker.metadata.dead_letter_topics import is_default_topic
from walrusmq.broker.metadata.image_state import ImageState
from walrusmq.broker.metadata.restore_points import is_hidden
from walrusmq.broker.re2.patterns import compile_pattern
from walrusmq.broker.settings import Settings
from walrusmq.runtime.timing.time_slicer import Steps

#: How many topic changes are remembered. A pattern that has missed more is tested against all topics again.
MAX_REMEMBERED_CHANGES = 1000
#: The memory for one topic in a set, at most.
MATCH_BYTES = 60


class Viewer(NamedTuple):
    """The identity of a member. Its pattern matches only the topics that ACLs let it describe."""

    principal: str
    host: str


type MaySee = Callable[[Viewer, str], bool]
"""Tells whether ACLs let a member describe the topic of this name."""


class Subscription(NamedTuple):
    """The topics that a member wants to read."""

    names: frozenset[str] = frozenset()
    pattern: str = ""
    """A valid pattern, or the empty string for none."""
    viewer: Viewer | None = None
    """None if there is no pattern, or if the member may see all topics."""


class TopicChanges:
    """The latest changes to a node's topics. Each group looks at them on its next request, so a change is cheap."""

    def __init__(self, image: ImageState, may_see: MaySee, settings: Settings) -> None:
        self.image = image
        self._settings = settings
        self.version = 0
        self.may_see = may_see
        """The ACL check for topics. Call `add_unknown` whenever the ACLs change."""
        self._names: deque[str] = deque(maxlen=MAX_REMEMBERED_CHANGES)

    def add(self, name: str) -> None:
        """Record that a topic was created, deleted, configured or given more partitions."""
        self._names.append(name)
        self.version += 1

    def add_unknown(self) -> None:
        """Record that any topic may have changed."""
        self._names.clear()
        self.version += 1

    def is_for_patterns(self, name: str) -> bool:
        """Whether patterns may match a topic. Through a queue's dead letters, they would get jobs twice."""
        topic = self.image.topics_by_name.get(name)
        return topic is not None and not is_default_topic(topic, self._settings)

    def since(self, version: int) -> set[str] | None:
        """The names of the topics that have changed since a version. None if that isn't known."""
        count = self.version - version
        return set(islice(reversed(self._names), count)) if count <= len(self._names) else None


class ResolvedTopics(NamedTuple):
    """The existing topics of some subscriptions."""

    topic_ids: Mapping[Subscription, frozenset[bytes]]
    sizes: Mapping[bytes, int]
    """Each topic's number of partitions."""
    topics_hash: int
    """A hash of the topics, their sizes, and who may see them. It is the same on all nodes, and 0 without topics."""


class Resolver:
    """Resolves the subscriptions of one group. It remembers what each pattern matches, and only tests new topics."""

    def __init__(self, changes: TopicChanges, is_wanted: Callable[[str], bool]) -> None:
        """``is_wanted`` says whether any member still subscribes to a pattern. If not, its search is abandoned."""
        self._changes = changes
        self._is_wanted = is_wanted
        self._matches: dict[str, tuple[int, frozenset[str]]] = {}
        """By pattern: a version of the topics, and the names that matched then."""

    @property
    def size_bytes(self) -> int:
        """The memory used by the cached matches."""
        return MATCH_BYTES * sum(len(names) for _, names in self._matches.values())

    def matches(self, pattern: str) -> frozenset[str] | None:
        """The names that a pattern matched when it was last resolved. None if it hasn't been."""
        return self._matches[pattern][1] if pattern in self._matches else None

    def resolve(self, subscriptions: Iterable[Subscription]) -> Steps[ResolvedTopics]:
        """Find the topics. If they change meanwhile, the result may have only some of the changes."""
        matches: dict[str, tuple[int, frozenset[str]]] = {}
        topic_ids: dict[Subscription, frozenset[bytes]] = {}
        sizes: dict[bytes, int] = {}
        hashes: set[int] = set()
        for subscription in subscriptions:
            yield
            if subscription in topic_ids:
                continue

            names, pattern, viewer = subscription
            if pattern:
                matches[pattern] = matches.get(pattern) or (yield from self._search(pattern))
                visible = set()
                for name in matches[pattern][1]:
                    if viewer is None or self._changes.may_see(viewer, name):
                        visible.add(name)
                    else:
                        hashes.add(_hash_of(repr((*viewer, name)).encode()))
                    yield
                names |= visible

            found = set()
            for name in names:
                topic = self._changes.image.topics_by_name.get(name)
                if topic is not None:
                    found.add(topic.id)
                    if topic.id not in sizes:
                        sizes[topic.id] = len(topic.partitions)
                        hashes.add(_hash_of(topic.id + sizes[topic.id].to_bytes(4)))
                yield
            topic_ids[subscription] = frozenset(found)

        self._matches = {pattern: match for pattern, match in matches.items() if match[0] >= 0}
        return ResolvedTopics(topic_ids, sizes, reduce(xor, hashes, 0))

    def _search(self, text: str) -> Steps[tuple[int, frozenset[str]]]:
        """The version of the topics and the matching names. The version is -1 if the search was abandoned."""
        version = self._changes.version
        topics = self._changes.image.topics_by_name
        known_version, known = self._matches.get(text, (-1, frozenset()))
        changed = self._changes.since(known_version)
        kept = frozenset() if changed is None else known - changed
        untested = list(filter(self._changes.is_for_patterns, topics if changed is None else changed))
        untested = [name for name in untested if not is_hidden(name)]
        if not untested:
            return version, kept

        search = (yield from compile_pattern(text)).matching(untested)
        try:
            while self._is_wanted(text):
                yield next(search)
        except StopIteration as end:
            return version, kept.union(end.value)
        return -1, frozenset()


def _hash_of(fact: bytes) -> int:
    return int.from_bytes(blake2b(fact, digest_size=8).digest(), signed=True)
