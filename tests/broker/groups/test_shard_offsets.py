"""What a shard does with commits, markers and removals between their request and their write's outcome."""

import pytest
from support.coordinators.consumer_world import GROUP, HOST, Consumer, World
from support.metadata.image_commands import topic_id

from walrusmq.broker.groups.assigned.assigned_group import CONSUMER_GROUP_BYTES
from walrusmq.broker.groups.members import GroupLimits, GroupsMemory, bytes_of_group
from walrusmq.broker.groups.offsets import OFFSET_BYTES, CommittedOffset, Offsets
from walrusmq.broker.groups.pending_offsets import PENDING_OFFSET_BYTES
from walrusmq.broker.groups.shard import Removal
from walrusmq.protocol.errors import (
    CoordinatorNotAvailable,
    GroupIdNotFound,
    GroupMaxSizeReached,
    InvalidCommitOffsetSize,
    InvalidGroupId,
    MessageTooLarge,
    NotCoordinator,
)
from walrusmq.protocol.primitives import ZERO_UUID
from walrusmq.protocol.records.markers import Marker
from walrusmq.segments.leader.transaction_admission import Origin, Ticket

ONE, TWO = ("topic-1", 0), ("topic-2", 0)
IN_TRANSACTION = Origin("x", adds_partition=True, ticket=Ticket(7, 0, 1, 0))
COMMIT = Marker(7, 0, 1, is_commit=True)


class Shard(World):
    """It has two topics. The replies are kept as the types of their errors."""

    def __init__(self):
        self.memory = GroupsMemory(1 << 20)
        super().__init__(1, 1, limits=GroupLimits(memory=self.memory))
        self._replies = []

    def replies(self):
        replies = [reply and type(reply) for reply in self._replies]
        self._replies.clear()
        return replies

    def commit(self, *keys, origin=None, group_id=GROUP, **fields):
        offsets = {
            key: CommittedOffset(5, **{"topic_id": topic_id(int(key[0][-1])), "owner": HOST} | fields) for key in keys
        }
        self.shard.commit(group_id, offsets, origin, self._replies.append)
        self.act()

    def remove(self, *keys):
        self.shard.remove([Removal(GROUP, key) for key in keys], self._replies.append)
        self.act()

    def end(self, outcome):
        """A marker whose write has this outcome. Applying it is left to `finish`."""
        self.shard.end_transaction(COMMIT, self._replies.append)
        self.shard.effects.pop().written(outcome, self.now_ms)
        self.act()

    def topics(self):
        return sorted(self.shard.get_committed_offsets(GROUP))


@pytest.fixture
def node():
    node = Shard()
    yield node
    node.unload()


@pytest.mark.parametrize(("origin", "more_bytes"), [(None, 0), (IN_TRANSACTION, PENDING_OFFSET_BYTES)])
@pytest.mark.parametrize(
    ("refusal", "reply"),
    [(None, None), (NotCoordinator(), NotCoordinator), (MessageTooLarge(), InvalidCommitOffsetSize)],
)
def test_a_commit_takes_its_memory_at_once_and_keeps_it_only_if_it_is_stored(node, origin, more_bytes, refusal, reply):
    size_bytes = bytes_of_group(GROUP) + OFFSET_BYTES + more_bytes + len("note")
    node.commit(ONE, origin=origin, metadata="note")
    assert (node.memory.held_by(HOST), node.group, node.replies()) == (size_bytes, None, [])

    node.store(refusal)
    assert (node.memory.held_by(HOST), node.replies()) == (0 if refusal else size_bytes, [reply])
    assert node.shard.keys_of(GROUP) == (set() if refusal else {ONE})
    assert node.topics() == ([] if refusal or origin else ["topic-1"])

    node.commit(TWO)
    node.time_out()
    assert node.replies() == [CoordinatorNotAvailable]


def test_a_full_node_takes_the_commits_that_need_no_more_memory(node):
    node.commit(ONE, metadata="ab")
    node.finish()
    node.memory.reserve(HOST, 1 << 20)

    for key, metadata in [(TWO, ""), (ONE, "abc"), (ONE, "cd"), (ONE, "")]:
        node.commit(key, metadata=metadata)
        node.finish()
    node.commit(ONE, group_id="g" * 1000)
    assert node.replies() == [None, InvalidCommitOffsetSize, InvalidCommitOffsetSize, None, None, InvalidGroupId]
    node.memory.give_back(HOST, 1 << 20)


@pytest.mark.parametrize("kind", ["consumer", "share"])
def test_a_new_group_needs_a_valid_id_and_room_for_itself(node, kind):
    to_join = getattr(node.shard, f"{kind}_group_to_join")
    with pytest.raises(InvalidGroupId):
        to_join("g" * 1000, HOST)

    node.memory.capacity = 2 * (bytes_of_group(GROUP) + CONSUMER_GROUP_BYTES) - 2
    with pytest.raises(GroupMaxSizeReached):
        to_join(GROUP, HOST)

    node.memory.capacity += 2
    assert to_join(GROUP, HOST) is to_join(GROUP, HOST)


def test_a_share_group_never_has_offsets_not_even_of_a_commit_in_flight(node):
    node.commit(ONE)
    with pytest.raises(GroupIdNotFound, match="not a share group"):
        node.shard.share_group_to_join(GROUP, HOST)

    node.store(NotCoordinator())
    node.shard.share_group_to_join(GROUP, HOST)
    node.commit(ONE)
    assert node.replies() == [NotCoordinator, GroupIdNotFound]
    with pytest.raises(GroupIdNotFound, match="not a consumer group"):
        node.shard.consumer_group_to_join(GROUP, HOST)


def test_a_repeated_marker_is_confirmed_only_once_the_first_has_been_applied(node):
    node.commit(ONE, TWO, origin=IN_TRANSACTION)
    node.finish()
    node.delete(2)

    for outcome in (NotCoordinator(), 0, -1):
        node.end(outcome)
    assert (node.replies(), node.topics()) == ([None, NotCoordinator, CoordinatorNotAvailable], [])

    node.finish()
    node.end(-1)
    assert (node.replies(), node.topics()) == ([None, None], ["topic-1"])


@pytest.mark.parametrize("obstacle", [None, "refusal", "offset", "pending offset", "member"])
def test_a_removed_group_stays_if_it_has_gained_something_meanwhile(node, obstacle):
    node.commit(ONE)
    node.finish()
    if obstacle == "member":
        Consumer(node, ["topic-1"]).beat()
    elif obstacle in ("offset", "pending offset"):
        node.commit(TWO, origin=None if obstacle == "offset" else IN_TRANSACTION)

    node.remove(ONE, None)
    node.finish(NotCoordinator() if obstacle == "refusal" else None)
    assert (node.group is None, ONE in node.shard.keys_of(GROUP)) == (obstacle is None, obstacle == "refusal")
    assert node.replies()[-1] == (NotCoordinator if obstacle == "refusal" else None)


def test_removing_a_group_that_is_gone_writes_nothing(node):
    node.remove(None)
    assert (node.replies(), len(node.writes)) == ([None], 0)


@pytest.mark.parametrize("since", ["nothing", "a commit in flight", "a commit", "a pending offset"])
def test_an_expired_offset_is_removed_only_if_nothing_has_happened_to_it_since(node, since):
    node.commit(ONE, commit_ms=10)
    node.finish()
    assert list(node.shard.find_expired_offsets(GROUP, 100, 109)) == []
    (removal,) = node.shard.find_expired_offsets(GROUP, 100, 110)

    if since != "nothing":
        node.commit(ONE, commit_ms=10, origin=IN_TRANSACTION if "pending" in since else None)
    if "flight" not in since:
        node.finish()
    assert node.shard.is_as_it_was(removal) == (since == "nothing")
    assert not node.shard.is_as_it_was(Removal(GROUP, None))


def test_the_offsets_of_deleted_topics_are_hidden_after_a_load_and_dropped_by_the_sweep(node):
    node.commit(ONE, topic_id=ZERO_UUID)
    node.commit(TWO)
    node.delete(2)
    node.finish()
    assert node.shard.keys_of(GROUP) == {ONE}, "its topic was deleted during the write"

    node.restart()
    assert (node.topics(), node.shard.keys_of(GROUP)) == (["topic-1"], {ONE, TWO})
    assert list(node.shard.pop_stale_offsets(GROUP)) == [Removal(GROUP, TWO)]
    assert node.shard.keys_of(GROUP) == {ONE}


def test_an_offset_is_charged_to_its_last_committer_and_remembers_when_it_last_moved():
    memory = GroupsMemory()
    offsets = Offsets(memory)

    for committed, moved_ms, size_bytes in [
        (CommittedOffset(5, commit_ms=0, owner="a"), 0, 0),
        (CommittedOffset(5, commit_ms=2, owner="b"), 0, 0),
        (CommittedOffset(5, commit_ms=3, owner="b", unchecked_client="app"), 0, 3),
        (CommittedOffset(6, commit_ms=4, owner="b", metadata="note"), 4, 4),
    ]:
        offsets.set(GROUP, ONE, committed)
        assert offsets.of(GROUP)["topic-1"][0].moved_ms == moved_ms
        assert memory.held_by(committed.owner) == memory.used == OFFSET_BYTES + size_bytes

    for key in (TWO, ONE, ONE):
        offsets.remove(GROUP, key)
    assert (len(offsets), memory.used) == (0, 0)


@pytest.mark.parametrize("ending", [None, "another partition", "removal", "drop"])
def test_a_topics_rate_is_forgotten_when_its_partitions_change(ending):
    offsets = Offsets(GroupsMemory())
    for second in range(60):
        offsets.set(GROUP, ONE, CommittedOffset(10 * second, commit_ms=1000 * second))

    match ending:
        case "another partition":
            offsets.set(GROUP, ("topic-1", 1), CommittedOffset(0))
        case "removal":
            offsets.remove(GROUP, ONE)
        case "drop":
            offsets.drop(GROUP)
    assert offsets.read_per_s(GROUP, "topic-1", 59_000) == (None if ending else pytest.approx(10))
