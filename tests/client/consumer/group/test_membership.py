"""What a member asks its coordinator in each protocol, when it does, and what its listeners hear. In virtual time."""

import asyncio
from contextlib import suppress
from itertools import groupby

import pytest
from support.clients.offline import elapsed_s, in_client_time
from support.external.broker_script import TOPIC_ID, hang_up
from support.external.plain_messages import plain, response
from support.external.scripted_cluster import ADDRESS, ScriptedCluster

from walrusmq.client import (
    BrokerError,
    ClientError,
    ConnectError,
    Consumer,
    Producer,
    TopicPartition,
    TransactionAborted,
)
from walrusmq.protocol.error_codes import ErrorCode as Code
from walrusmq.protocol.messages.api_versions import FinalizedFeatureKey
from walrusmq.protocol.records.batch import Record, encode_batch

BEAT = "ConsumerGroupHeartbeat"


def assignment(partitions):
    return {"topic_partitions": [{"topic_id": TOPIC_ID, "partitions": list(partitions)}]}


class Coordinator(ScriptedCluster):
    """A group of one member, which has committed offset 4 of each partition. Each partition ends at `end`."""

    def __init__(self, monkeypatch):
        super().__init__(monkeypatch)
        self.leaders = [2, 2]
        self.level = 1
        self.epoch = 3
        self.target = [0, 1]
        self.interval_ms = 1000
        self.end = 4
        self.others = []
        self.codes = {}
        """By API, the next error codes, until they are used up. None hangs up."""
        self.heard = []
        self.delays_s["Fetch"] = 0.5

        list_versions = self.answers["ApiVersions"]
        self.answers["ApiVersions"] = lambda request: self._with_level(list_versions(request))
        for api, answer in {
            BEAT: self._beat,
            "ConsumerGroupDescribe": self._describe_group,
            "JoinGroup": self._join,
            "SyncGroup": lambda request, code: {"error_code": code, "assignment": request.assignments[0].assignment},
            "Heartbeat": lambda _, code: {"error_code": code},
            "LeaveGroup": lambda _, code: {"error_code": code},
            "OffsetFetch": self._fetch_offsets,
            "OffsetCommit": self._commit,
            "TxnOffsetCommit": self._commit,
            "Fetch": self._fetch,
        }.items():
            self.answers[api] = lambda request, api=api, answer=answer: self._answer(api, answer, request)

    def consumer(self, **options):
        listeners = {f"on_{name}": self._listener(name) for name in ("assigned", "revoked", "lost")}
        return Consumer(ADDRESS, "t", group="g", **listeners | {"heartbeat_interval_ms": 2000} | options)

    def _listener(self, name):
        return lambda partitions: self.heard.append((elapsed_s(), name, sorted(at for _, at in partitions)))

    def beats(self):
        """The time, the epoch and the partitions of each heartbeat."""
        return [
            (
                at_s,
                request.member_epoch,
                sorted(at for each in request.topic_partitions or () for at in each.partitions),
            )
            for _, _, request, _, at_s in self.requests(BEAT)
        ]

    def _with_level(self, versions):
        versions.finalized_features_epoch = 1
        versions.finalized_features = [FinalizedFeatureKey(name="group.version", max_version_level=self.level)]
        return versions

    def _answer(self, api, answer, request):
        code = self.codes[api].pop(0) if self.codes.get(api) else 0
        return None if code is None else response(api, **answer(request, code))

    def _beat(self, request, code):
        fields = {"member_id": "m", "member_epoch": self.epoch, "heartbeat_interval_ms": self.interval_ms}
        return fields | {"error_code": code, "assignment": assignment(self.target)}

    def _describe_group(self, request, code):
        own = {"member_id": "m", "member_epoch": self.epoch, "assignment": assignment(self.target)}
        members = [own | {"target_assignment": assignment(self.target)}, *self.others]
        return {"groups": [{"error_code": code, "group_epoch": 3, "assignment_epoch": 3, "members": members}]}

    def _join(self, request, code):
        self.epoch += not code
        (protocol, *_) = request.protocols
        fields = {"error_code": code, "member_id": "m", "generation_id": self.epoch, "protocol_name": protocol.name}
        return fields | {"members": [{"member_id": "m", "metadata": protocol.metadata}]}

    def _fetch_offsets(self, request, code):
        asked = request.groups[0].topics[0].partition_indexes
        parts = [{"partition_index": at, "committed_offset": 4, "error_code": code * (at == 1)} for at in asked]
        return {"groups": [{"topics": [{"name": "t", "partitions": parts}]}]}

    def _commit(self, request, code):
        (topic,) = request.topics
        parts = [{"partition_index": each.partition_index, "error_code": code} for each in topic.partitions]
        names = {name: getattr(topic, name) for name in ("name", "topic_id") if hasattr(topic, name)}
        return {"topics": [names | {"partitions": parts}]}

    def _fetch(self, request, code):
        parts = [
            {"partition_index": each.partition, "high_watermark": self.end, "last_stable_offset": self.end}
            | {"records": encode_batch([Record(4, 0, None, b"")]) if each.fetch_offset < self.end else b""}
            for topic in request.topics
            for each in topic.partitions
        ]
        return {"responses": [{"topic_id": TOPIC_ID, "partitions": parts}]}


@pytest.fixture
def group(monkeypatch):
    return Coordinator(monkeypatch)


def later(delay_s, function, *arguments):
    asyncio.get_running_loop().call_later(delay_s, function, *arguments)


@pytest.mark.parametrize(("instance_id", "last_epoch"), [(None, -1), ("i", -2)])
@in_client_time
async def test_a_heartbeat_lists_a_partition_until_it_is_revoked_and_the_coordinator_sets_the_pace(
    group, instance_id, last_epoch
):
    async def revoke_slowly(partitions):
        await asyncio.sleep(1.2 * (elapsed_s() == 1))

    options = {"rebalance_timeout_ms": 7000, "request_timeout_ms": 900, "group_instance_id": instance_id}
    async with group.consumer(group_protocol="consumer", assignors=["range"], on_revoked=revoke_slowly, **options):
        await asyncio.sleep(0.5)
        group.target, group.epoch = [1], 4
        later(2, setattr, group, "interval_ms", 9000)
        await asyncio.sleep(5.5)

    both = [0, 1]
    assert [beat for beat, _ in groupby(group.beats())] == [
        *[(0, 0, []), (0, 3, both), (1, 3, both), (2, 4, both)],
        *[(2.2, 4, [1]), (3, 4, [1]), (5, 4, [1]), (6, last_epoch, [])],
    ]
    first, *_, last = (plain(each.request) for each in group.requests(BEAT))
    own = {"group_id": "g"} | ({"instance_id": "i"} if instance_id else {})
    assert len(first.pop("member_id")) == 36
    assert first == own | {
        "rebalance_timeout_ms": 14_900,
        "subscribed_topic_names": ["t"],
        "server_assignor": "range",
        "topic_partitions": [],
    }
    assert (last, group.open_ports()) == (own | {"member_id": "m", "member_epoch": last_epoch}, [])


@pytest.mark.parametrize(("instance_id", "leaves"), [(None, 1), ("i", 0)])
@in_client_time
async def test_each_classic_request_names_the_member_and_a_static_one_does_not_leave(group, instance_id, leaves):
    group.codes = {"JoinGroup": [Code.MEMBER_ID_REQUIRED]}
    group.delays_s["JoinGroup"] = 1.5
    options = {"session_timeout_ms": 8000, "rebalance_timeout_ms": 7000, "request_timeout_ms": 900}
    async with group.consumer(group_instance_id=instance_id, assignors=["range"], **options):
        await asyncio.sleep(3.5)

    own = {"group_id": "g"} | ({"group_instance_id": "i"} if instance_id else {})
    join = own | {"session_timeout_ms": 8000, "rebalance_timeout_ms": 7000, "protocol_type": "consumer"}
    member = own | {"member_id": "m", "generation_id": 4}
    leave = {"group_id": "g", "members": [{"member_id": "m", "reason": "the consumer is closed"}]}

    apis = ("JoinGroup", "SyncGroup", "Heartbeat", "LeaveGroup")
    asked = [(each.at_s, plain(each.request)) for each in group.asked if each.api in apis]
    assert all(fields.pop("protocols", None) or fields.pop("assignments") for _, fields in asked[:3])
    assert asked == [
        *[(0, join), (1.5, join | {"member_id": "m"})],
        (3, member | {"protocol_type": "consumer", "protocol_name": "range"}),
        *[(4, member), (6, member)],
        *[(6.5, leave)] * leaves,
    ]
    assert [each.at_s for each in group.requests("Metadata") if each.request.topics == []][-1] == 2


@pytest.mark.parametrize(
    ("options", "api", "code", "events", "member_id"),
    [
        ({}, BEAT, Code.FENCED_MEMBER_EPOCH, ["lost", "assigned"], None),
        ({"on_lost": None}, BEAT, Code.UNKNOWN_MEMBER_ID, ["revoked", "assigned"], None),
        ({}, BEAT, Code.REBALANCE_IN_PROGRESS, [], None),
        ({}, BEAT, None, [], None),
        ({"group_protocol": "classic"}, "Heartbeat", Code.REBALANCE_IN_PROGRESS, [], "m"),
        ({"assignors": ["sticky"]}, "Heartbeat", Code.REBALANCE_IN_PROGRESS, ["revoked", "assigned"], "m"),
        ({"assignors": ["range"]}, "Heartbeat", Code.ILLEGAL_GENERATION, ["lost", "assigned"], "m"),
        ({"group_protocol": "classic"}, "Heartbeat", Code.UNKNOWN_MEMBER_ID, ["lost", "assigned"], ""),
    ],
)
@in_client_time
async def test_a_refused_heartbeat_costs_the_partitions_only_if_the_member_was_dropped_or_is_eager(
    group, caplog, options, api, code, events, member_id
):
    async with group.consumer(heartbeat_interval_ms=1000, **options) as consumer:
        group.codes = {api: [code], "SyncGroup": [Code.REBALANCE_IN_PROGRESS]}
        await asyncio.sleep(1.5)
        assert group.heard == [(0, "assigned", [0, 1])] + [(1, name, [0, 1]) for name in events]
        assert len(consumer.assignment()) == 2

    joins = [each.request.member_id for each in group.requests("JoinGroup")]
    assert (joins, group.heard[-1][1]) == ([] if member_id is None else ["", member_id, "m"], "revoked")
    was_dropped = code not in (None, Code.REBALANCE_IN_PROGRESS)
    assert caplog.messages == ["group g has given our partitions to others"] * was_dropped


@pytest.mark.parametrize(
    ("protocol", "flaw", "outcome"),
    [
        ("auto", "level", "classic"),
        ("auto", "version", "classic"),
        ("auto", Code.GROUP_ID_NOT_FOUND, "classic"),
        ("auto", Code.GROUP_AUTHORIZATION_FAILED, "being a member of group g: GROUP_AUTHORIZATION_FAILED"),
        ("consumer", "level", "consumer"),
        ("consumer", "version", "lacks the group protocol of Kafka 4.0"),
        ("consumer", Code.UNSUPPORTED_VERSION, "UNSUPPORTED_VERSION"),
        ("classic", Code.INCONSISTENT_GROUP_PROTOCOL, "joining in group g: INCONSISTENT_GROUP_PROTOCOL"),
    ],
)
@in_client_time
async def test_only_the_automatic_choice_falls_back_to_the_classic_protocol(group, protocol, flaw, outcome):
    group.level = int(flaw != "level")
    group.max_versions[BEAT] = int(flaw != "version")
    group.codes = {"JoinGroup" if protocol == "classic" else BEAT: [flaw] * isinstance(flaw, int)}

    try:
        async with group.consumer(group_protocol=protocol):
            found = (
                "classic" if [each.request.member_id for each in group.requests("JoinGroup")] == [""] else "consumer"
            )
    except ClientError as error:
        found = str(error)
    assert (outcome in found, elapsed_s()) == (True, 0)


def other(epoch, has, meant):
    return {"member_epoch": epoch, "assignment": assignment(has), "target_assignment": assignment(meant)}


@pytest.mark.parametrize(
    ("others", "started_s", "checks"),
    [
        ([other(3, [0, 1], [0, 1])], 0, 1),
        ([other(2, [], [0, 1])], 0, 6),
        ([other(2, [0, 1], [0, 1])], 1.55, 6),
        ([other(2, [2], [0, 1])], 1.55, 6),
        ([], 1.55, 6),
    ],
    ids=["settled", "behind but informed", "silent", "has yet to revoke", "unassigned"],
)
@in_client_time
async def test_a_start_waits_until_all_members_know_of_it_and_asks_less_and_less_often(
    group, others, started_s, checks
):
    group.target, group.others = [], others
    later(1, setattr, group, "others", [other(3, [0, 1], [0, 1])])
    async with group.consumer():
        assert elapsed_s() == pytest.approx(started_s)
        await asyncio.sleep(3)

    assert group.times_s("ConsumerGroupDescribe") == pytest.approx([0, 0.05, 0.15, 0.35, 0.75, 1.55][:checks])


@in_client_time
async def test_a_partition_waits_alone_for_an_open_transaction_and_a_slow_listener_is_left_behind(group, caplog):
    async def assigned(partitions):
        group.heard.append((elapsed_s(), *partitions))
        await asyncio.sleep(99 * (elapsed_s() > 0))

    group.codes = {"OffsetFetch": [Code.UNSTABLE_OFFSET_COMMIT] * 3}
    async with group.consumer(on_assigned=assigned, rebalance_timeout_ms=2000):
        await asyncio.sleep(3)
        assert group.heard == [(0, ("t", 0)), (0.3, ("t", 1))]

    fetched = {
        part.partition: each.at_s
        for each in reversed(group.requests("Fetch"))
        for part in each.request.topics[0].partitions
    }
    assert (fetched[0], 2.3 <= fetched[1] <= 2.5) == (0, True)
    assert ["took longer than rebalance_timeout_ms" in line for line in caplog.messages] == [True]


@pytest.mark.parametrize(
    ("codes", "count", "logged"),
    [
        ([Code.FENCED_INSTANCE_ID], 1, None),
        ([None, Code.NOT_COORDINATOR], 3, None),
        ([None, None], 2, "couldn't leave group g: 127.0.0.1:1"),
        ([Code.GROUP_AUTHORIZATION_FAILED], 1, "couldn't leave group g: leaving: GROUP_AUTHORIZATION_FAILED"),
    ],
)
@in_client_time
async def test_a_leave_is_repeated_once_after_a_hang_up(group, caplog, codes, count, logged):
    async with group.consumer(group_protocol="classic"):
        group.codes = {"LeaveGroup": list(codes)}

    assert len(group.requests("LeaveGroup")) == count
    assert [line.startswith(logged) for line in caplog.messages] == [True] * bool(logged)


@pytest.mark.parametrize(("timeout_ms", "closed_s"), [(20_000, 5.1), (2000, 2.1)])
@in_client_time
async def test_a_close_has_one_time_limit_for_its_commit_and_its_leave(group, caplog, timeout_ms, closed_s):
    group.end = 5
    async with group.consumer(request_timeout_ms=timeout_ms) as consumer:
        for _ in range(2):
            await consumer.getone()
        began_s = elapsed_s()
        group.silent.add(1)

    assert elapsed_s() - began_s == pytest.approx(closed_s, abs=0.02)
    assert caplog.messages[-1] == "couldn't leave group g: its coordinator didn't answer in time"


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
@in_client_time
async def test_a_stuck_member_steps_out_until_the_program_reads_again(group, caplog, protocol):
    group.end = 5
    async with group.consumer(group_protocol=protocol, max_poll_interval_ms=3000) as consumer:
        where = TopicPartition(*(await consumer.getone())[:2])
        await asyncio.sleep(9)
        assert (group.heard[1:], consumer.assignment()) == ([(4, "lost", [0, 1])], frozenset())
        assert f"leaves group g until the program reads again: {where} at offset 4 has taken" in caplog.messages[0]
        assert group.times_s("LeaveGroup") + [at_s for at_s, epoch, _ in group.beats() if epoch < 0] == [4]

        assert (await consumer.getone()).offset == 4
        assert group.heard[2] == (9.5, "assigned", [0, 1])


@in_client_time
async def test_an_unreachable_coordinator_is_logged_and_ends_the_consumer_only_if_it_lasts(group, caplog):
    async with group.consumer(unreachable_timeout_ms=8000, request_timeout_ms=500) as consumer:
        group.script(BEAT, *[hang_up] * 9, group.answers[BEAT])
        assert await consumer.getmany(timeout_ms=20_000) == {}
        assert ["trying again" in line for line in caplog.messages] == [True]

        group.script(BEAT, hang_up)
        with pytest.raises(ConnectError):
            await consumer.getone()
        assert 28 < elapsed_s() < 30
        assert sum("the consumer has to wait" in line for line in caplog.messages) == 1


@in_client_time
async def test_a_refusal_after_the_join_ends_the_consumer(group):
    async with group.consumer(group_protocol="classic") as consumer:
        group.codes = {"Heartbeat": [Code.FENCED_INSTANCE_ID]}
        with pytest.raises(BrokerError, match="sending a heartbeat in group g: FENCED_INSTANCE_ID"):
            await consumer.getone()
        assert elapsed_s() == 2


@pytest.mark.parametrize(
    ("codes", "sent", "outcome", "next_offset"),
    [
        ([], 1, None, None),
        ([Code.REBALANCE_IN_PROGRESS], 2, None, None),
        ([Code.ILLEGAL_GENERATION], 1, TransactionAborted, 4),
    ],
)
@in_client_time
async def test_a_transaction_commits_as_the_member_and_an_abort_returns_its_records(
    group, codes, sent, outcome, next_offset
):
    async def transact():
        async with producer.transaction(consumer):
            pass

    group.leaders, group.target, group.end = [2], [0], 5
    group.codes = {"TxnOffsetCommit": list(codes)}
    for api in ("AddOffsetsToTxn", "EndTxn"):
        group.answer(api, response(api))

    async with (
        group.consumer(enable_auto_commit=False) as consumer,
        Producer(ADDRESS, transactional_id="x") as producer,
    ):
        await consumer.getone()
        (error,) = await asyncio.gather(transact(), return_exceptions=True)
        found = await consumer.getmany(timeout_ms=1500)

    assert (error and type(error), [each[0].offset for each in found.values()]) == (
        outcome,
        [next_offset] * bool(outcome),
    )
    requests = [each.request for each in group.requests("TxnOffsetCommit")]
    commits = [
        (each.member_id, each.generation_id_or_member_epoch, each.topics[0].partitions[0].committed_offset)
        for each in requests
    ]
    assert commits == [("m", 3, 5)] * sent


@in_client_time
async def test_new_partitions_are_noticed_within_thirty_seconds_and_a_lower_count_is_stale(group):
    group.delays_s["Fetch"] = 5
    async with group.consumer(group_protocol="classic", heartbeat_interval_ms=9000):
        for leaders in ([2] * 3, [2]):
            group.leaders = leaders
            await asyncio.sleep(31)
        assert (group.heard[1:], group.times_s("JoinGroup")) == ([(30, "assigned", [2])], [0, 30])


def commits(group):
    return [
        part.committed_offset for each in group.requests("OffsetCommit") for part in each.request.topics[0].partitions
    ]


@pytest.mark.parametrize(
    ("options", "end", "is_committed", "is_warned"),
    [
        ({}, "quietly", False, True),
        ({}, "commit", True, False),
        ({}, "error", False, False),
        ({"enable_auto_commit": False}, "quietly", False, False),
    ],
)
@in_client_time
async def test_a_close_commits_the_last_record_only_if_the_program_has_said_so(
    group, caplog, options, end, is_committed, is_warned
):
    group.target, group.leaders, group.end = [0], [2], 5
    with suppress(ZeroDivisionError):
        async with group.consumer(**options) as consumer:
            assert await consumer.committed(TopicPartition("t", 0)) == (await consumer.getone()).offset == 4
            with pytest.raises(ValueError, match="the group assigns"):
                await consumer.assign([])
            with pytest.raises(ValueError, match="not -1"):
                await consumer.commit({TopicPartition("t", 0): -1})

            if end == "commit":
                await consumer.commit()
            elif end == "error":
                raise ZeroDivisionError

    assert (5 in commits(group)) == is_committed
    assert [line[:42] for line in caplog.messages] == ["group g will get t-0 from offset 4 again: "] * is_warned


@pytest.mark.parametrize(("busy_s", "revoked_s"), [(0, 1), (2, 2.5), (99, 4)])
@in_client_time
async def test_a_revocation_waits_for_the_record_in_progress_until_the_rebalance_timeout(
    group, caplog, busy_s, revoked_s
):
    group.target, group.leaders, group.end = [0], [2], 5
    async with group.consumer(rebalance_timeout_ms=3000) as consumer:
        await consumer.getone()
        group.target = []
        await asyncio.sleep(min(busy_s, 5))
        await consumer.getmany(timeout_ms=2000)

    assert (group.heard[1:], 5 in commits(group)) == ([(revoked_s, "revoked", [0])], busy_s < 99)
    assert ("records of t-0 have been in progress for 3 s" in caplog.text) == (busy_s == 99)


@pytest.mark.parametrize(("is_read", "cause"), [(True, ""), (False, "the program doesn't read")])
@in_client_time
async def test_a_partition_that_is_held_up_is_named_early_once_and_then_seldom(group, caplog, is_read, cause):
    group.target, group.leaders, group.end, group.interval_ms = [0], [2], 5, 99_000
    group.delays_s["Fetch"] = 8
    async with group.consumer(heartbeat_interval_ms=99_000, enable_auto_commit=False) as consumer:
        if is_read:
            await consumer.getone()
        await asyncio.sleep(370)

    starts = [f"t-0 has been held up at offset 4 for {at_s} s: {cause}" for at_s in (60, 360)]
    lines = [line for line in caplog.messages if "held up" in line]
    assert [line[: len(start)] for line, start in zip(lines, starts, strict=True)] == starts


@pytest.fixture
def new_group(group):
    """The group has no offsets yet, and its broker names no partition counts, like Kafka."""
    ends = [{"partition_index": at, "offset": group.end} for at in group.target]
    group.answers["OffsetFetch"] = lambda _: response("OffsetFetch", groups=[{"topics": []}])
    group.answers["ListOffsets"] = lambda _: response("ListOffsets", topics=[{"name": "t", "partitions": ends}])
    return group


@pytest.mark.parametrize(
    ("code", "commits", "is_warned"),
    [(0, 1, False), (Code.STALE_MEMBER_EPOCH, 2, False), (Code.UNKNOWN_MEMBER_ID, 1, True)],
)
@in_client_time
async def test_a_start_commits_the_beginning_or_says_that_it_could_not(new_group, caplog, code, commits, is_warned):
    new_group.codes["OffsetCommit"] = [code]
    async with new_group.consumer(auto_offset_reset="latest", enable_auto_commit=False):
        sent = [each.request.topics[0].partitions for each in new_group.requests("OffsetCommit")]

    assert [[part.committed_offset for part in parts] for parts in sent] == [[4, 4]] * commits
    assert ("a restart before its next commit may skip records" in caplog.text) == is_warned


@in_client_time
async def test_a_start_fails_if_the_group_may_never_store_its_beginning(new_group):
    new_group.codes["OffsetCommit"] = [Code.GROUP_AUTHORIZATION_FAILED]
    with pytest.raises(BrokerError, match="committing for group g in t-0: GROUP_AUTHORIZATION_FAILED"):
        await new_group.consumer(auto_offset_reset="latest", enable_auto_commit=False).start()
