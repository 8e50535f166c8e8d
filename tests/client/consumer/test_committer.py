"""When a member commits, what it retries, and how it resolves a partition in doubt. All waits are in virtual time."""

import asyncio
import contextlib

import pytest
from support.clients.offline import IdleFetcher, elapsed_s, in_client_time
from support.external.broker_script import TOPIC_ID, hang_up
from support.external.scripted_cluster import ADDRESS, ScriptedCluster

from walrusmq.client import BrokerError, ConnectError, TopicPartition
from walrusmq.client.consumer.committer import Committer
from walrusmq.client.consumer.group.classic_protocol import DEFAULT_ASSIGNORS, NO_GENERATION, Membership
from walrusmq.client.consumer.positions import Position
from walrusmq.client.enqueued import Enqueued
from walrusmq.client.metadata import NO_TOPIC_ID
from walrusmq.client.network.cluster import Cluster
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.offset_commit import (
    OffsetCommitResponse,
    OffsetCommitResponsePartition,
    OffsetCommitResponseTopic,
)
from walrusmq.protocol.messages.offset_fetch import (
    OffsetFetchResponse,
    OffsetFetchResponseGroup,
    OffsetFetchResponsePartitions,
    OffsetFetchResponseTopics,
)

FIRST = TopicPartition("t", 0)
SECOND = TopicPartition("t", 1)
NEW_TOPIC_ID = b"n" * 16
MOMENT_S = 0.001


def reply(code=0, second_code=0):
    """An answer to a commit, with an error code for each of the two partitions."""

    def answer(request):
        (topic,) = request.topics
        parts = [
            OffsetCommitResponsePartition(partition_index=0, error_code=code),
            OffsetCommitResponsePartition(partition_index=1, error_code=second_code),
        ]
        result = OffsetCommitResponseTopic(name=topic.name, topic_id=topic.topic_id, partitions=parts)
        return OffsetCommitResponse(topics=[result])

    return answer


def group_has(offset=-1, metadata="proof", code=0, group_code=0):
    """An answer to OffsetFetch, about the first partition."""
    part = OffsetFetchResponsePartitions(committed_offset=offset, metadata=metadata, error_code=code)
    topic = OffsetFetchResponseTopics(name="t", partitions=[part])
    return lambda _: OffsetFetchResponse(groups=[OffsetFetchResponseGroup(topics=[topic], error_code=group_code)])


STORED = reply()
UNDECIDED = group_has(code=ErrorCode.UNSTABLE_OFFSET_COMMIT)


def commits(cluster):
    """The offsets of each commit, by partition."""
    return [
        {part.partition_index: part.committed_offset for topic in asked.request.topics for part in topic.partitions}
        for asked in cluster.requests("OffsetCommit")
    ]


async def started(work):
    """Start a task, and let it run until it waits for a timer."""
    task = asyncio.create_task(work)
    await asyncio.sleep(MOMENT_S)
    return task


class Member:
    """A member that has two partitions at offset 0, and sends no heartbeats. `Position.move` stands for reading."""

    def __init__(self, interval_ms=1000, topic_id=TOPIC_ID):
        self.membership = Membership(
            "g", DEFAULT_ASSIGNORS, instance_id=None, session_timeout_ms=1, rebalance_timeout_ms=1, commit_metadata="m"
        )
        self.membership.generation = 0

        self._client = Cluster(ADDRESS, client_id="test", request_timeout_ms=500, ssl_context=None)
        self.fetcher = IdleFetcher(self._client, None, 0, None)
        self.committer = Committer(self._client, self.membership, self.fetcher, Enqueued(), interval_ms)

        self.first = Position(FIRST, topic_id, 0, 0)
        self.second = Position(SECOND, topic_id, 0, 0)
        self.fetcher.add(self.first)
        self.fetcher.add(self.second)

    async def __aenter__(self):
        await self._client.start()
        self.resolving = asyncio.create_task(self.committer.resolve_doubts())
        return self

    async def __aexit__(self, *_):
        self.resolving.cancel()
        await self._client.close()

    async def commit(self, offsets=None):
        await (self.committer.commit(offsets) if offsets else self.committer.commit_handled(is_listener=False))

    async def release(self):
        await self.committer.commit_before_release(await self.committer.prepare_release(1))

    async def beat(self, count=1):
        """Let some heartbeats pass, which are half a second apart."""
        for _ in range(count):
            await asyncio.sleep(0.5)
            await self.committer.commit_if_due()


@pytest.fixture
def cluster(monkeypatch):
    cluster = ScriptedCluster(monkeypatch)
    cluster.leaders = [1, 1]
    cluster.script("OffsetCommit", STORED)
    cluster.script("OffsetFetch", UNDECIDED)
    return cluster


@in_client_time
async def test_an_automatic_commit_comes_once_in_an_interval_and_has_only_what_changed(cluster):
    async with Member() as member:
        member.first.move(1)
        await member.beat(2)

        member.second.move(2)
        await member.beat(4)

        member.first.move(3)
        await member.beat(2)

    assert cluster.times_s("OffsetCommit") == [1, 2, 4]
    assert commits(cluster) == [{0: 1}, {1: 2}, {0: 3}]
    assert len(cluster.requests("Metadata")) == 1, "a commit by topic id needs no lookup"


@pytest.mark.parametrize(
    ("second_committed", "second_offset", "expected_s"),
    [(0, 0, [1.5]), (None, 0, [1, 1.5]), (0, 5, [1, 2])],
    ids=["alone", "beside a first commit", "beside progress"],
)
@in_client_time
async def test_a_slow_record_is_committed_early_only_if_it_held_up_all_progress(
    cluster, second_committed, second_offset, expected_s
):
    async with Member() as member:
        member.second.committed = second_committed
        member.second.move(second_offset)
        member.first.move(1)
        member.first.begin(0)
        await member.beat(2)

        member.first.finish(0)
        await member.beat(2)

    assert cluster.times_s("OffsetCommit") == expected_s


@in_client_time
async def test_no_automatic_commit_comes_before_its_interval_has_passed(cluster):
    async with Member(interval_ms=2001) as member:
        member.first.move(1)

        await member.beat(5)

    assert cluster.times_s("OffsetCommit") == [2.5]


@in_client_time
async def test_without_an_interval_only_a_call_commits_and_it_covers_all_partitions(cluster):
    async with Member(interval_ms=None) as member:
        member.first.move(1)
        await member.beat()
        await member.release()
        assert not commits(cluster)

        await member.commit()

    assert commits(cluster) == [{0: 1, 1: 0}]
    assert cluster.asked[-1].request.topics[0].partitions[0].committed_metadata == "m"


@in_client_time
async def test_a_member_outside_its_group_commits_as_soon_as_it_is_back(cluster):
    async with Member() as member:
        member.first.move(1)
        member.membership.generation = NO_GENERATION
        await member.beat(2)
        with pytest.raises(BrokerError, match="another member reads it now"):
            await member.commit()

        member.membership.generation = 1
        await member.beat()

    assert cluster.times_s("OffsetCommit") == [1.5]


@in_client_time
async def test_an_automatic_commit_logs_a_passing_error_without_a_retry_and_raises_any_other(cluster, caplog):
    passing = [
        ErrorCode.REQUEST_TIMED_OUT,
        ErrorCode.REBALANCE_IN_PROGRESS,
        ErrorCode.UNKNOWN_MEMBER_ID,
        ErrorCode.GROUP_ID_NOT_FOUND,
        ErrorCode.STALE_MEMBER_EPOCH,
        ErrorCode.FENCED_MEMBER_EPOCH,
    ]
    cluster.script("OffsetCommit", *map(reply, passing), reply(ErrorCode.GROUP_AUTHORIZATION_FAILED))

    async with Member(interval_ms=0) as member:
        member.first.move(1)
        await member.beat(len(passing))
        assert caplog.text.count("some records may be handled again") == len(passing)

        with pytest.raises(BrokerError, match="GROUP_AUTHORIZATION_FAILED"):
            await member.beat()


@in_client_time
async def test_an_automatic_commit_raises_if_the_broker_takes_no_commits(cluster):
    del cluster.answers["OffsetCommit"]
    async with Member() as member:
        member.first.move(1)

        with pytest.raises(ConnectError, match="doesn't offer OffsetCommit"):
            await member.release()


@in_client_time
async def test_the_commit_before_a_release_retries_the_partitions_that_were_refused_for_now(cluster):
    codes = [ErrorCode.REQUEST_TIMED_OUT, ErrorCode.REBALANCE_IN_PROGRESS, ErrorCode.STALE_MEMBER_EPOCH]
    cluster.script("OffsetCommit", *map(reply, codes), STORED)
    async with Member() as member:
        member.first.move(1)
        member.second.move(2)

        await member.release()

    assert commits(cluster) == [{0: 1, 1: 2}, {0: 1}, {0: 1}, {0: 1}]


@in_client_time
async def test_a_commit_gives_up_within_the_request_timeout(cluster):
    cluster.script("OffsetCommit", *[reply(ErrorCode.REBALANCE_IN_PROGRESS)] * 50, STORED)
    async with Member() as member:
        with pytest.raises(BrokerError, match="REBALANCE_IN_PROGRESS"):
            await member.commit()

    assert 0 < elapsed_s() <= 0.5


@pytest.mark.parametrize(
    ("code", "generations"), [(ErrorCode.ILLEGAL_GENERATION, [0, 1]), (ErrorCode.UNKNOWN_MEMBER_ID, [0])]
)
@in_client_time
async def test_a_refused_commit_is_repeated_only_if_the_members_own_join_has_outrun_it(cluster, code, generations):
    cluster.script("OffsetCommit", reply(code))
    cluster.delays_s["OffsetCommit"] = 0.01
    async with Member() as member:
        committing = await started(member.commit())
        member.membership.generation = 1

        with pytest.raises(BrokerError, match=code.name):
            await committing

    assert [each.request.generation_id_or_member_epoch for each in cluster.requests("OffsetCommit")] == generations


@in_client_time
async def test_commits_go_one_at_a_time_and_a_release_waits_for_all(cluster):
    cluster.script("OffsetCommit", reply(ErrorCode.NOT_COORDINATOR), STORED)
    async with Member() as member:
        await member.committer.wait_for_pending()
        calls = [await started(member.committer.commit({FIRST: offset})) for offset in (1, 2)]

        await member.committer.wait_for_pending()

        assert all(call.done() for call in calls)
    assert commits(cluster) == [{0: 1}, {0: 1}, {0: 2}]


@in_client_time
async def test_an_automatic_commit_makes_up_for_a_call_that_was_cancelled_in_the_queue(cluster):
    cluster.delays_s["OffsetCommit"] = 0.1
    async with Member() as member:
        await started(member.committer.commit({SECOND: 1}))
        waiting = await started(member.committer.commit({FIRST: 5}))

        waiting.cancel()
        await member.committer.wait_for_pending()
        await member.release()

    assert commits(cluster) == [{1: 1}, {0: 5}]


@in_client_time
async def test_after_an_unanswered_commit_a_rewind_repeats_it_and_a_seek_undoes_it(cluster):
    cluster.script("OffsetCommit", reply(ErrorCode.REQUEST_TIMED_OUT))
    async with Member(interval_ms=0) as member:
        member.first.move(5)
        await member.beat()

        member.first.move(0)
        await member.beat()

        member.first.seek(0)
        await member.beat()

    assert commits(cluster) == [{0: 5}, {0: 5}, {0: 0}]


@in_client_time
async def test_a_commit_that_names_another_members_partition_commits_nothing(cluster):
    async with Member() as member:
        member.fetcher.remove(SECOND)

        with pytest.raises(BrokerError, match=r"t-1.*another member reads it now"):
            await member.committer.commit({FIRST: 1, SECOND: 1})

    assert not commits(cluster)


@pytest.mark.parametrize("offsets", [None, {FIRST: 1, SECOND: 2}], ids=["handled", "given"])
@pytest.mark.parametrize("lost", [FIRST, SECOND], ids=["refused", "stored"])
@in_client_time
async def test_losing_a_partition_fails_a_commit_unless_its_offset_is_stored(cluster, offsets, lost):
    cluster.script("OffsetCommit", reply(ErrorCode.REBALANCE_IN_PROGRESS), STORED)
    async with Member() as member:
        member.first.move(1)
        member.second.move(2)
        committing = await started(member.commit(offsets))

        member.fetcher.remove(lost)

        with pytest.raises(BrokerError, match="another member") if lost == FIRST else contextlib.nullcontext():
            await committing
    assert commits(cluster)[1:] == ([] if lost == FIRST else [{0: 1}])


@in_client_time
async def test_losing_a_partition_without_new_records_fails_no_commit(cluster):
    cluster.script("OffsetCommit", reply(ErrorCode.REBALANCE_IN_PROGRESS), STORED)
    async with Member() as member:
        committing = await started(member.commit())

        member.fetcher.remove(FIRST)
        await committing

    assert commits(cluster)[1:] == [{1: 0}]


@pytest.mark.parametrize("code", [0, ErrorCode.REBALANCE_IN_PROGRESS], ids=["stored", "retried"])
@in_client_time
async def test_a_commit_under_way_does_not_count_for_a_topic_that_is_created_again(cluster, code):
    cluster.script("OffsetCommit", reply(code), STORED)
    cluster.delays_s["OffsetCommit"] = 0.1
    async with Member() as member:
        committing = await started(member.committer.commit({FIRST: 5}))

        member.first.begin_topic(NEW_TOPIC_ID, 0)
        await committing

    assert commits(cluster) == [{0: 5}]
    assert member.first.committed is None


@in_client_time
async def test_in_a_topic_that_was_created_again_only_what_was_read_can_be_committed(cluster, caplog):
    async with Member() as member:
        member.first.begin_topic(NEW_TOPIC_ID, 0)
        await member.committer.commit({FIRST: 1})

        member.first.move(2)
        await member.committer.commit({FIRST: 3})
        await member.committer.commit({FIRST: 2})

    assert commits(cluster) == [{0: 2}]
    assert "offset 3 of t-0 isn't committed" in caplog.text
    assert "offset 2" not in caplog.text


@pytest.mark.parametrize(
    ("code", "topic_error", "is_raised"),
    [
        (ErrorCode.UNKNOWN_TOPIC_ID, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, False),
        (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, False),
        (ErrorCode.GROUP_AUTHORIZATION_FAILED, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, True),
        (ErrorCode.UNKNOWN_TOPIC_ID, ErrorCode.LEADER_NOT_AVAILABLE, True),
        (ErrorCode.UNKNOWN_TOPIC_ID, ErrorCode.NONE, True),
    ],
)
@in_client_time
async def test_a_refusal_is_ignored_only_if_the_topics_deletion_explains_it(cluster, code, topic_error, is_raised):
    cluster.script("OffsetCommit", reply(code))
    cluster.topic_error = topic_error

    async with Member() as member:
        with pytest.raises(BrokerError, match=code.name) if is_raised else contextlib.nullcontext():
            await member.commit()


@in_client_time
async def test_an_older_broker_gets_commits_by_name_and_none_for_a_deleted_topic(cluster):
    cluster.max_versions["OffsetCommit"] = 9
    async with Member() as member:
        await member.committer.commit({FIRST: 1})
        cluster.asked.clear()

        await member.committer.commit({FIRST: 2})
        cluster.topic_id = NEW_TOPIC_ID
        await member.committer.commit({FIRST: 3})

    assert commits(cluster) == [{0: 2}]
    assert not cluster.requests("FindCoordinator"), "the member doesn't try topic ids again"


@in_client_time
async def test_without_a_topic_id_the_partitions_that_still_exist_are_committed_by_name(cluster):
    cluster.leaders = [1]
    async with Member(topic_id=NO_TOPIC_ID) as member:
        await member.committer.commit({FIRST: 1, SECOND: 2})

    assert commits(cluster) == [{0: 1}]
    assert cluster.asked[-1].request.topics[0].name == "t"


@in_client_time
async def test_a_commit_by_name_is_retried_if_the_lookup_loses_its_connection(cluster):
    async with Member(topic_id=NO_TOPIC_ID) as member:
        cluster.script("Metadata", hang_up, cluster.answers["Metadata"])

        await member.committer.commit({FIRST: 1})

    assert commits(cluster) == [{0: 1}]


@in_client_time
async def test_an_outage_does_not_make_a_member_give_up_topic_ids(cluster):
    cluster.script("OffsetCommit", hang_up)
    async with Member(interval_ms=0) as member:
        member.first.move(1)
        await member.beat()

    assert {each.request.topics[0].topic_id for each in cluster.requests("OffsetCommit")} == {TOPIC_ID}


@pytest.mark.parametrize(
    ("outcome", "offset"),
    [(group_has(5), 5), (group_has(0), 0), (group_has(), 0), (group_has(5, "older"), 0)],
    ids=["committed", "aborted", "no offset", "another commit's offset"],
)
@in_client_time
async def test_a_partition_in_doubt_waits_for_the_outcome_and_goes_on_from_there(cluster, outcome, offset):
    cluster.script("OffsetFetch", UNDECIDED, outcome)
    async with Member() as member:
        member.committer.doubt({member.first: 5}, "proof")
        await asyncio.sleep(MOMENT_S)
        assert not member.first.wants_more

        await member.commit()
        assert commits(cluster) == [{1: 0}]

        await asyncio.sleep(0.5)

    assert member.first.wants_more
    assert (member.first.next_offset, member.first.committed) == (offset, offset)
    assert cluster.times_s("OffsetFetch") == [0, 0.1]


@pytest.mark.parametrize(("rewound_to", "sought", "expected"), [(8, 0, 1), (0, None, 1), (0, 8, 8), (8, 8, 1)])
@in_client_time
async def test_a_commit_in_doubt_does_not_undo_a_later_seek_beyond_it(cluster, rewound_to, sought, expected):
    cluster.script("OffsetFetch", group_has(1))
    async with Member() as member:
        member.first.move(rewound_to)
        member.committer.doubt({member.first: 1}, "proof")

        member.first.seek(sought)
        await asyncio.sleep(MOMENT_S)

    assert (member.first.next_offset, member.first.committed) == (expected, 1)


@in_client_time
async def test_a_commit_in_doubt_skips_nothing_in_a_topic_that_is_created_again(cluster):
    cluster.script("OffsetFetch", group_has(5))
    async with Member() as member:
        member.committer.doubt({member.first: 5}, "proof")

        member.first.begin_topic(NEW_TOPIC_ID, 0)
        await asyncio.sleep(MOMENT_S)

    assert member.first.wants_more
    assert (member.first.next_offset, member.first.committed) == (None, None)


@pytest.mark.parametrize("outcome", [UNDECIDED, group_has(5)], ids=["undecided", "committed"])
@in_client_time
async def test_a_doubt_ends_when_its_partition_is_lost(cluster, outcome):
    cluster.script("OffsetFetch", outcome)
    async with Member() as member:
        member.committer.doubt({member.first: 5}, "proof")

        member.fetcher.remove(FIRST)
        await asyncio.sleep(0.5)

    assert cluster.times_s("OffsetFetch") == [0]
    assert member.first.next_offset is None


@in_client_time
async def test_an_answer_resolves_no_doubt_that_arose_after_its_request(cluster):
    cluster.script("OffsetFetch", group_has(), UNDECIDED)
    cluster.delays_s["OffsetFetch"] = 0.1
    async with Member() as member:
        member.committer.doubt({member.second: 5}, "proof")
        await asyncio.sleep(MOMENT_S)

        member.committer.doubt({member.first: 5}, "proof")
        await asyncio.sleep(0.5)

    assert (member.first.wants_more, member.second.wants_more) == (False, True)


@in_client_time
async def test_each_doubt_that_lasts_three_seconds_is_logged_once(cluster, caplog):
    warning = "reading t-0 waits for the outcome of a transaction"
    cluster.delays_s["OffsetFetch"] = 0.3
    async with Member() as member:
        for earlier in range(2):
            cluster.script("OffsetFetch", *[UNDECIDED] * 10, group_has())
            member.committer.doubt({member.first: 5}, "proof")

            await asyncio.sleep(2.9)
            assert caplog.text.count(warning) == earlier

            await asyncio.sleep(2)
            assert caplog.text.count(warning) == earlier + 1


@in_client_time
async def test_a_doubt_outlasts_passing_errors_and_only_a_refusal_is_raised(cluster):
    codes = [ErrorCode.REQUEST_TIMED_OUT, ErrorCode.GROUP_AUTHORIZATION_FAILED]
    cluster.script("OffsetFetch", *(group_has(group_code=code) for code in codes))
    async with Member() as member:
        member.committer.doubt({member.first: 5}, "proof")

        with pytest.raises(BrokerError, match="GROUP_AUTHORIZATION_FAILED"):
            await asyncio.wait_for(member.resolving, 1)

    assert not member.first.wants_more


@in_client_time
async def test_a_doubt_outlasts_even_a_final_connection_error(cluster):
    del cluster.answers["OffsetFetch"]
    async with Member() as member:
        member.committer.doubt({member.first: 5}, "proof")

        await asyncio.sleep(0.25)

        assert not member.resolving.done()
        assert not member.first.wants_more
