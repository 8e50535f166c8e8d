"""One share session at the gateway, spread over several leaders that may move, refuse or die."""

import asyncio
from collections import Counter
from dataclasses import dataclass, field

import pytest
from support.nodes.scripted_gateway import HANG_UP, ScriptedGateway, limits, now_ms, response_to, with_scripted_nodes
from support.wire.wire_sharer import ACCEPT, RENEW, parts_of

from walrusmq.broker.gateway.fetch import MAX_RESPONSE_BYTES
from walrusmq.broker.gateway.share_fetch import WAIT_PER_LEADER_MS
from walrusmq.broker.handlers.fetch import MAX_WAIT_MS
from walrusmq.broker.handlers.share_fetch import ERROR_WAIT_MS
from walrusmq.broker.handlers.steps.share_requests import RECORD_LIMIT, entries_of
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages import share_acknowledge, share_fetch

TOPIC_ID = b"t".ljust(16)
WAIT_MS = 5000
NOT_LEADER = "NOT_LEADER_OR_FOLLOWER"
RENEWING = {"is_renew_ack": True, "min_bytes": 0, "max_bytes": 0, "max_records": 0, "max_wait_ms": 0}


@dataclass
class Session:
    epoch: int = 1
    partitions: set = field(default_factory=set)


class Leaders(ScriptedGateway):
    """Partitions 0 to 3 of the topic t are on the nodes 1, 2, 3 and 2. A session ends with its link."""

    def __init__(self):
        super().__init__(self._serve)
        self.create("t", 1, 2, 3, 2)
        self.available = Counter()
        self.acknowledged = []
        """The node, the partition and the offset of each acknowledgement."""
        self._sessions = {}

    def write(self, index, count=1):
        self.available[index] += count

    def sessions(self):
        """The partitions in the open session of each node."""
        return {line.node_id: each.partitions for line, each in self._sessions.items() if not line.is_closing()}

    def take_requests(self, *names):
        """The node and these fields of each request since the last call."""
        found = [(asked.node_id, *(getattr(asked.request, name) for name in names)) for asked in self.asked]
        self.asked.clear()
        return sorted(found)

    async def _serve(self, asked):
        request, line = asked.request, asked.line
        assert {topic.topic_id for topic in (*request.topics, *getattr(request, "forgotten_topics_data", ()))} <= {
            TOPIC_ID
        }

        epoch = request.share_session_epoch
        if epoch == 0:
            self._sessions[line] = Session(epoch=0)
        session = self._sessions.get(line)
        if session is None or epoch not in (session.epoch, -1):
            return response_to(request, error_code=ErrorCode.INVALID_SHARE_SESSION_EPOCH)

        session.epoch += 1
        if epoch == -1:
            del self._sessions[line]

        acknowledged = [(index, batch.first_offset) for (_, index), batches in entries_of(request) for batch in batches]
        self.acknowledged += [(asked.node_id, *each) for each in acknowledged]
        indexes = {index for index, _ in acknowledged}
        if isinstance(request, share_acknowledge.ShareAcknowledgeRequest):
            return acknowledge_response(*(share_acknowledge.PartitionData(partition_index=at) for at in indexes))

        session.partitions |= {index for (_, index), _ in entries_of(request)}
        session.partitions -= {index for topic in request.forgotten_topics_data for index in topic.partitions}
        found = {index: fetch_result(index) for index in indexes}
        if epoch != -1:
            await line.hold(asked, lambda: request.max_records and any(self.available[at] for at in session.partitions))
            found |= self._acquire(session, request.max_records)
        return fetch_response(*found.values())

    def _acquire(self, session, left):
        found = {}
        for index in sorted(session.partitions):
            if count := min(left, self.available[index]):
                left -= count
                self.available[index] -= count
                acquired = [share_fetch.AcquiredRecords(last_offset=count - 1)]
                found[index] = fetch_result(index, records=b"r" * count, acquired_records=acquired)
        return found


def fetch_result(index, **fields):
    return share_fetch.PartitionData(partition_index=index, **{"records": b"", **fields})


def fetch_response(*results):
    topic = share_fetch.ShareFetchableTopicResponse(topic_id=TOPIC_ID, partitions=list(results))
    return share_fetch.ShareFetchResponse(responses=[topic])


def acknowledge_response(*results):
    topic = share_acknowledge.ShareAcknowledgeTopicResponse(topic_id=TOPIC_ID, partitions=list(results))
    return share_acknowledge.ShareAcknowledgeResponse(responses=[topic])


class Member:
    """Each acknowledgement is for one partition, and accepts the record at offset 7."""

    def __init__(self, gateway, name="a"):
        self.client = gateway.connect()
        self.epoch = 0
        self._names = {"group_id": "g", "member_id": name}

    async def fetch(self, *added, accepts=(), forgets=(), **fields):
        partitions = [share_fetch.FetchPartition(partition_index=index) for index in added]
        partitions += _accepting(share_fetch.FetchPartition, accepts, fields)
        usual = {
            "min_bytes": 1,
            "max_records": 600,
            "topics": [share_fetch.FetchTopic(topic_id=TOPIC_ID, partitions=partitions)],
            "forgotten_topics_data": [share_fetch.ForgottenTopic(topic_id=TOPIC_ID, partitions=list(forgets))],
        }
        return await self._ask(share_fetch.ShareFetchRequest, usual | fields)

    async def acknowledge(self, *accepts, **fields):
        partitions = _accepting(share_acknowledge.AcknowledgePartition, accepts, fields)
        topics = [share_acknowledge.AcknowledgeTopic(topic_id=TOPIC_ID, partitions=partitions)]
        return await self._ask(share_acknowledge.ShareAcknowledgeRequest, {"topics": topics, **fields})

    async def accept(self, how, *indexes, **fields):
        """Acknowledge with either API. Returns the error of each partition."""
        if how == "ShareAcknowledge":
            return errors_in(await self.acknowledge(*indexes, **fields))
        return errors_in(await self.fetch(accepts=indexes, **fields), "acknowledge_error_code")

    async def _ask(self, new_request, fields):
        response = await self.client.ask(new_request(**{**self._names, "share_session_epoch": self.epoch, **fields}))
        self.epoch += not response.error_code
        return response


def _accepting(new_partition, indexes, fields):
    kind = RENEW if fields.get("is_renew_ack") else ACCEPT
    batch = share_fetch.AcknowledgementBatch(first_offset=7, last_offset=7, acknowledge_types=[kind])
    return [new_partition(partition_index=index, acknowledgement_batches=[batch]) for index in indexes]


def errors_in(response, name="error_code"):
    codes = {part.partition_index: getattr(part, name) for part in parts_of(response)}
    return {index: ErrorCode(code).name for index, code in codes.items() if code}


def counts_in(response):
    """How many records were acquired from each partition."""
    parts = [part for part in parts_of(response) if part.records or part.acquired_records]
    assert all(len(part.records) == part.acquired_records[0].last_offset + 1 for part in parts)
    return {part.partition_index: len(part.records) for part in parts}


@pytest.fixture
def gateway():
    return Leaders()


@pytest.fixture
def member(gateway):
    return Member(gateway)


with_either_api = pytest.mark.parametrize("how", ["ShareFetch", "ShareAcknowledge"])


@with_scripted_nodes
async def test_each_leader_has_a_session_with_its_own_partitions_and_hears_only_of_changes(gateway, member):
    opened = await member.fetch(0, 1)
    assert [part.partition_index for part in parts_of(opened)] == [0, 1]
    assert [topic.topic_id for topic in opened.responses] == [TOPIC_ID]
    assert gateway.sessions() == {1: {0}, 2: {1}}

    assert parts_of(await member.fetch(2, 3, forgets=[1])) == []
    assert gateway.sessions() == {1: {0}, 2: {3}, 3: {2}}
    gateway.asked.clear()

    await member.fetch(0, 2)
    unchanged = [(1, 2, [], []), (2, 2, [], []), (3, 1, [], [])]
    assert gateway.take_requests("share_session_epoch", "topics", "forgotten_topics_data") == unchanged


@pytest.mark.parametrize("has_moved", [False, True])
@pytest.mark.parametrize("mode", [{}, {"share_acquire_mode": RECORD_LIMIT, "max_records": 1}], ids=["all", "in turn"])
@with_scripted_nodes
async def test_a_node_without_partitions_is_told_so_once_and_gives_no_records(gateway, member, has_moved, mode):
    await member.fetch(0, 1, 2)
    gateway.asked.clear()
    if has_moved:
        gateway.lead("t", 1, 3)

    for _ in range(2):
        await member.fetch(forgets=[] if has_moved else [1], max_wait_ms=200, **mode)

    assert gateway.sessions() == {1: {0}, 2: set(), 3: {1, 2} if has_moved else {2}}
    assert [each for each in gateway.take_requests("max_records", "max_wait_ms") if each[0] == 2] == [(2, 0, 0)]


@with_either_api
@with_scripted_nodes
async def test_acknowledgements_go_to_their_leaders_once_and_the_sessions_go_on(gateway, member, how):
    await member.fetch(0, 1, 2, 3)

    assert await member.accept(how, 1, 2, 1) == {}
    assert sorted(gateway.acknowledged) == [(2, 1, 7), (2, 1, 7), (3, 2, 7)]

    gateway.write(1)
    assert counts_in(await member.fetch()) == {1: 1}
    assert gateway.sessions() == {1: {0}, 2: {1, 3}, 3: {2}}


@with_scripted_nodes
async def test_an_acknowledgement_alone_goes_only_to_its_leader(gateway, member):
    await member.fetch(0, 1)
    gateway.asked.clear()

    assert [part.partition_index for part in parts_of(await member.acknowledge(1))] == [1]
    assert gateway.asked_nodes == [2]


@with_scripted_nodes
async def test_the_last_records_of_a_forgotten_partition_can_be_acknowledged(gateway, member):
    await member.fetch(0, 1)
    await member.fetch(forgets=[1])
    gateway.write(1)

    assert counts_in(await member.fetch(accepts=[1], forgets=[1])) == {}
    assert (gateway.acknowledged, gateway.sessions()) == ([(2, 1, 7)], {1: {0}, 2: set()})


@with_scripted_nodes
async def test_one_fetch_can_add_a_partition_again_acknowledge_its_records_and_get_more(gateway, member):
    await member.fetch(0, 1)
    await member.fetch(forgets=[1])
    gateway.write(1)

    assert counts_in(await member.fetch(accepts=[1])) == {1: 1}
    assert gateway.acknowledged == [(2, 1, 7)]


@with_scripted_nodes
async def test_a_renewal_goes_only_to_its_leader_and_changes_no_session(gateway, member):
    await member.fetch(0, 1, 3)
    gateway.asked.clear()
    gateway.lead("t", 0, 3)

    assert errors_in(await member.fetch(9, accepts=[1], **RENEWING)) == {}
    assert gateway.take_requests(*RENEWING) == [(2, *RENEWING.values())]
    assert (gateway.acknowledged, gateway.sessions()) == ([(2, 1, 7)], {1: {0}, 2: {1, 3}})


@with_either_api
@with_scripted_nodes
async def test_closing_acknowledges_and_ends_every_leaders_session(gateway, member, how):
    await member.fetch(0, 1)
    gateway.asked.clear()
    gateway.lead("t", 0, 3)

    assert await member.accept(how, 1, share_session_epoch=-1) == {}
    assert gateway.take_requests("share_session_epoch") == [(1, -1), (2, -1)]
    assert (gateway.acknowledged, gateway.sessions()) == ([(2, 1, 7)], {})

    refused = await member.acknowledge(1, share_session_epoch=2)
    assert (refused.error_code, bool(refused.error_message)) == (ErrorCode.SHARE_SESSION_NOT_FOUND, True)


@with_scripted_nodes
async def test_a_closing_fetch_does_not_wait_and_also_ends_sessions_without_partitions(gateway, member):
    await member.fetch(0, 1)
    await member.fetch(forgets=[1])
    await member.fetch(share_session_epoch=-1, max_wait_ms=WAIT_MS)

    assert (gateway.sessions(), now_ms()) == ({}, 0)


@pytest.mark.parametrize("is_refused", [False, True])
@with_scripted_nodes
async def test_sessions_end_with_their_connection_and_make_room(gateway, member, monkeypatch, is_refused):
    """A session that had too many partitions has been opened all the same."""
    monkeypatch.setattr("walrusmq.broker.shares.sessions.MAX_PARTITIONS_PER_SESSION", 1 if is_refused else 2)
    gateway.max_share_sessions = 2
    other = Member(gateway, "b")
    other.client = member.client
    for each in (member, other):
        assert bool((await each.fetch(0, 1)).error_code) == is_refused
    assert (await Member(gateway, "c").fetch(0)).error_code == ErrorCode.SHARE_SESSION_LIMIT_REACHED

    member.client.close()

    assert gateway.sessions() == {}
    assert [(await Member(gateway, name).fetch(0)).error_code for name in "cd"] == [0, 0]


@with_scripted_nodes
async def test_a_member_that_reconnects_gets_new_sessions_on_its_new_links(gateway, member):
    await member.fetch(0, 1)
    gateway.write(1)
    again = Member(gateway)

    assert counts_in(await again.fetch(0, 1)) == {1: 1}
    member.client.close()
    assert await again.accept("ShareAcknowledge", 1) == {}


@with_either_api
@pytest.mark.parametrize(
    ("mishap", "error", "reason"),
    [
        ("lost", "REQUEST_TIMED_OUT", "the gateway can't reach node 2: it closed the connection"),
        ("refused", "INVALID_RECORD_STATE", "node 2 refused: no such session"),
    ],
)
@with_scripted_nodes
async def test_a_failed_acknowledgement_says_whether_it_may_count_and_is_not_repeated(
    gateway, member, how, mishap, error, reason
):
    def refuse(asked):
        return response_to(asked.request, error_code=ErrorCode.SHARE_SESSION_NOT_FOUND, error_message="no such session")

    await member.fetch(0, 1, 3)
    gateway.script(2, HANG_UP if mishap == "lost" else refuse)

    if how == "ShareFetch":
        response, prefix = await member.fetch(accepts=[0, 1]), "acknowledge_"
        assert errors_in(response) == {1: NOT_LEADER, 3: NOT_LEADER}
    else:
        response, prefix = await member.acknowledge(0, 1), ""
    (failed,) = (part for part in parts_of(response) if part.partition_index == 1)

    assert errors_in(response, f"{prefix}error_code") == {1: error}
    assert failed.error_message == getattr(failed, f"{prefix}error_message") == reason

    gateway.write(3)
    assert counts_in(await member.fetch()) == {3: 1}
    assert gateway.acknowledged == [(1, 0, 7)]


@with_either_api
@with_scripted_nodes
async def test_an_acknowledgement_that_could_not_be_sent_is_known_not_to_count(gateway, member, how):
    await member.fetch(0, 1)
    gateway.refusing.add(2)
    asyncio.get_running_loop().call_soon(gateway.open_lines(2)[0].link.close, "it has just broken")

    assert await member.accept(how, 0, 1) == {1: "INVALID_RECORD_STATE"}


@with_either_api
@pytest.mark.parametrize("loss", ["link", "leader"])
@with_scripted_nodes
async def test_records_of_a_lost_link_or_a_former_leader_cannot_be_acknowledged(gateway, member, how, loss):
    await member.fetch(0, 1)
    gateway.cut(2) if loss == "link" else gateway.lead("t", 1, 3)
    await asyncio.sleep(0)

    assert await member.accept(how, 0, 1, 9) == {1: "INVALID_RECORD_STATE", 9: "UNKNOWN_TOPIC_OR_PARTITION"}
    assert gateway.acknowledged == [(1, 0, 7)]


@with_scripted_nodes
async def test_a_link_that_broke_between_two_fetches_costs_no_error(gateway, member):
    await member.fetch(0, 1)
    gateway.cut(2)
    await asyncio.sleep(0)
    gateway.write(1)

    response = await member.fetch()
    assert (errors_in(response), counts_in(response)) == ({}, {1: 1})


@pytest.mark.parametrize("prefix", ["", "acknowledge_"])
@with_scripted_nodes
async def test_a_leaders_error_ends_the_wait_and_names_no_other_node(gateway, member, prefix):
    error = {f"{prefix}error_code": ErrorCode[NOT_LEADER], f"{prefix}error_message": "it has moved"}
    hint = share_fetch.LeaderIdAndEpoch
    no_hint = hint(leader_id=-1, leader_epoch=-1)
    await member.fetch(0, 1)
    gateway.script(2, fetch_response(fetch_result(1, current_leader=hint(leader_id=3), **error)))

    assert parts_of(await member.fetch(max_wait_ms=WAIT_MS)) == [fetch_result(1, current_leader=no_hint, **error)]
    assert now_ms() == 0


@with_scripted_nodes
async def test_a_leaders_refusal_of_an_acknowledgement_is_passed_on(gateway, member):
    def refusal(leader):
        hint = share_acknowledge.LeaderIdAndEpoch(leader_id=leader, leader_epoch=leader)
        return share_acknowledge.PartitionData(
            partition_index=1, error_code=ErrorCode[NOT_LEADER], error_message="it has moved", current_leader=hint
        )

    await member.fetch(1)
    gateway.script(2, acknowledge_response(refusal(3)))

    assert parts_of(await member.acknowledge(1)) == [refusal(-1)]


@with_either_api
@with_scripted_nodes
async def test_a_response_names_the_lock_duration_of_the_members_group(gateway, member, how):
    gateway.image.group_configs["g"] = {"share.record.lock.duration.ms": "17000"}
    await member.fetch(0)

    response = await (member.fetch() if how == "ShareFetch" else member.acknowledge())
    assert response.acquisition_lock_timeout_ms == 17_000


@pytest.mark.parametrize("max_wait_ms", [1, WAIT_MS])
@with_scripted_nodes
async def test_records_on_one_leader_end_the_others_waits_and_nothing_that_they_lock_is_dropped(
    gateway, member, max_wait_ms
):
    async def lock_late(asked):
        await asked.line.hold(asked, lambda: False)
        gateway.write(2)

    gateway.write(1)
    gateway.script(3, lock_late)

    assert counts_in(await member.fetch(0, 1, 2, max_wait_ms=max_wait_ms)) == {1: 1, 2: 1}
    assert now_ms() == 0


@with_scripted_nodes
async def test_a_leader_without_news_does_not_end_the_others_waits(gateway, member):
    await member.fetch(0, 1)
    gateway.after(300, gateway.write, 0)

    assert counts_in(await member.fetch(accepts=[1], forgets=[1], max_wait_ms=WAIT_MS)) == {0: 1}


@with_scripted_nodes
async def test_a_later_answer_without_news_does_not_hide_the_records_of_an_earlier_one(gateway, member):
    await member.fetch(0, 1, 2)
    gateway.write(0)
    gateway.script(2, fetch_response(fetch_result(1)))

    assert counts_in(await member.fetch(max_wait_ms=WAIT_MS)) == {0: 1}
    assert now_ms() == 0


@pytest.mark.parametrize("indexes", [(1,), (0, 1)])
@pytest.mark.parametrize(
    ("fields", "waited_ms"),
    [
        ({"max_wait_ms": WAIT_MS}, WAIT_MS),
        ({"max_wait_ms": 2 * MAX_WAIT_MS}, MAX_WAIT_MS),
        ({"max_wait_ms": WAIT_MS, "max_records": 2, "share_acquire_mode": RECORD_LIMIT}, WAIT_MS),
        ({"max_wait_ms": WAIT_MS, "min_bytes": 0}, 0),
        ({"max_wait_ms": WAIT_MS, "max_records": 0}, 0),
        ({"max_wait_ms": WAIT_MS, "max_records": 0, "share_acquire_mode": RECORD_LIMIT}, 0),
    ],
)
@with_scripted_nodes
async def test_a_fetch_waits_only_if_it_asks_for_something(gateway, member, indexes, fields, waited_ms):
    await member.fetch(*indexes, **fields)

    assert (now_ms(), len(gateway.asked)) == (waited_ms, len(indexes))


@pytest.mark.parametrize(("max_wait_ms", "waited_ms"), [(0, 0), (300, 300), (WAIT_MS, 1000)])
@with_scripted_nodes
async def test_a_session_without_partitions_waits_for_a_second_at_most(gateway, member, max_wait_ms, waited_ms):
    await member.fetch(max_wait_ms=max_wait_ms)

    assert now_ms() == waited_ms


@pytest.mark.parametrize(("indexes", "error"), [((1,), NOT_LEADER), ((0, 9), "UNKNOWN_TOPIC_OR_PARTITION")])
@pytest.mark.parametrize(("max_wait_ms", "waited_ms"), [(WAIT_MS, ERROR_WAIT_MS), (30, 30)])
@with_scripted_nodes
async def test_an_error_of_the_gateway_comes_after_a_pause(gateway, member, indexes, error, max_wait_ms, waited_ms):
    gateway.refusing.add(2)

    for count in (1, 2):
        assert errors_in(await member.fetch(*indexes, max_wait_ms=max_wait_ms)) == {indexes[-1]: error}
        assert now_ms() == count * waited_ms


@with_scripted_nodes
async def test_an_unreachable_leader_delays_no_records_of_another(gateway, member):
    gateway.refusing.add(2)
    gateway.after(300, gateway.write, 0)

    response = await member.fetch(0, 1, max_wait_ms=WAIT_MS)
    assert (counts_in(response), errors_in(response), now_ms()) == ({0: 1}, {1: NOT_LEADER}, 300)


@with_scripted_nodes
async def test_a_refused_acknowledgement_is_reported_without_a_wait(gateway, member):
    await member.fetch(0)

    assert await member.accept("ShareFetch", 1, max_wait_ms=WAIT_MS) == {1: "INVALID_RECORD_STATE"}
    assert now_ms() == 0


@pytest.mark.parametrize("mode", [0, RECORD_LIMIT])
@pytest.mark.parametrize("max_records", [3, 4, 8])
@with_scripted_nodes
async def test_the_leaders_share_the_records_and_take_turns_with_the_remainder(gateway, member, mode, max_records):
    taken = Counter()
    for index in range(3):
        gateway.write(index, 100)

    for _ in range(3):
        counts = counts_in(await member.fetch(0, 1, 2, max_records=max_records, share_acquire_mode=mode))
        assert sum(counts.values()) == max_records
        taken.update(counts)
    assert taken == dict.fromkeys(range(3), max_records)


@pytest.mark.parametrize(("max_records", "each"), [(1, 1), (0, 0), (-5, 0)])
@with_scripted_nodes
async def test_without_a_strict_limit_each_leader_may_give_a_record(gateway, member, max_records, each):
    gateway.write(0)
    await member.fetch(0, 1, 2, max_records=max_records)

    assert gateway.take_requests("max_records") == [(1, each), (2, each), (3, each)]


@pytest.mark.parametrize(
    ("max_bytes", "buffered_bytes", "each_bytes"),
    [(6000, 1 << 28, 3000), (1, 1 << 28, 1), (6000, 4000, 1000), (1 << 30, 1 << 28, MAX_RESPONSE_BYTES // 2)],
)
@with_scripted_nodes
async def test_the_leaders_share_the_lowest_limit_on_bytes(gateway, member, max_bytes, buffered_bytes, each_bytes):
    await member.fetch(0, 1, 2)
    gateway.asked.clear()
    gateway.forwarder.change_limits(limits(buffered_bytes))

    await member.fetch(forgets=[2], max_bytes=max_bytes)
    assert gateway.take_requests("max_bytes")[:2] == [(1, each_bytes), (2, each_bytes)]


@with_scripted_nodes
async def test_a_single_leader_gets_the_whole_limits_and_the_members_options(gateway, member):
    fields = {"max_bytes": 6000, "max_records": 40, "batch_size": 10, "share_acquire_mode": RECORD_LIMIT}
    await member.fetch(1, 3, **fields)

    assert gateway.take_requests("group_id", "member_id", *fields) == [(2, "g", "a", *fields.values())]


def strictly(max_records, max_wait_ms=WAIT_MS):
    return {"share_acquire_mode": RECORD_LIMIT, "max_records": max_records, "max_wait_ms": max_wait_ms}


@pytest.mark.parametrize("max_records", [1, 2])
@with_scripted_nodes
async def test_a_strict_limit_below_the_number_of_leaders_starves_none(gateway, member, max_records):
    taken = Counter()
    for index in range(3):
        gateway.write(index, 100)

    for _ in range(3):
        counts = counts_in(await member.fetch(0, 1, 2, **strictly(max_records)))
        assert sum(counts.values()) == max_records
        taken.update(counts)
    assert taken == dict.fromkeys(range(3), max_records)


@pytest.mark.parametrize(("max_records", "nodes"), [(1, [1, 2, 3]), (2, [1, 1, 2, 3])])
@pytest.mark.parametrize("max_wait_ms", [0, WAIT_MS])
@with_scripted_nodes
async def test_a_strict_fetch_tries_every_leader_before_it_waits(gateway, member, max_records, nodes, max_wait_ms):
    gateway.write(2)

    assert counts_in(await member.fetch(0, 1, 2, **strictly(max_records, max_wait_ms))) == {2: 1}
    assert (sorted(gateway.asked_nodes), now_ms()) == (nodes, 0)


@with_scripted_nodes
async def test_a_strict_fetch_waits_at_each_leader_in_turn_until_its_time_is_up(gateway, member):
    await member.fetch(0, 1, 2, **strictly(1, 3 * WAIT_PER_LEADER_MS + 20))

    assert gateway.asked_nodes == [1, 2, 3, 1, 2, 3, 1]
    assert [asked.request.max_wait_ms for asked in gateway.asked] == [0, 0, 0, *[WAIT_PER_LEADER_MS] * 3, 21]


@with_scripted_nodes
async def test_a_strict_fetch_delivers_acknowledgements_to_leaders_whose_turn_it_is_not(gateway, member):
    await member.fetch(0, 1, 2)
    for index in range(3):
        gateway.write(index, 100)

    assert sum(counts_in(await member.fetch(accepts=[0, 1, 2], **strictly(1))).values()) == 1
    assert sorted(gateway.acknowledged) == [(1, 0, 7), (2, 1, 7), (3, 2, 7)]
    assert len(gateway.asked) == 2 * 3


@with_scripted_nodes
async def test_a_strict_fetch_asks_an_unreachable_leader_once_and_still_tries_the_others(gateway, member):
    gateway.script(1, HANG_UP)

    assert errors_in(await member.fetch(0, 1, 2, **strictly(1))) == {0: NOT_LEADER}
    assert (gateway.asked_nodes, now_ms()) == ([1, 2, 3], ERROR_WAIT_MS)


@with_scripted_nodes
async def test_a_second_answer_of_a_leader_does_not_hide_its_failed_acknowledgement(gateway, member):
    await member.fetch(0, 1, 2)
    gateway.script(1, HANG_UP, lambda _: gateway.write(0))

    response = await member.fetch(accepts=[0], **strictly(1))
    assert (counts_in(response), errors_in(response, "acknowledge_error_code")) == ({0: 1}, {0: "REQUEST_TIMED_OUT"})
    assert gateway.acknowledged == []


@with_scripted_nodes
async def test_a_strict_fetch_stops_asking_once_its_session_is_closed(gateway, member):
    successor = Member(gateway)
    fetching = asyncio.create_task(member.fetch(0, 1, 2, **strictly(1)))
    await asyncio.sleep(0.12)
    await successor.fetch()
    await successor.acknowledge(share_session_epoch=-1)

    await fetching
    assert now_ms() == 3 * WAIT_PER_LEADER_MS


@with_scripted_nodes
async def test_a_cancelled_fetch_leaves_no_task_that_waits_for_a_leader(gateway, member):
    await member.fetch(0, 1, 2)
    before = asyncio.all_tasks()
    fetching = asyncio.create_task(member.fetch(max_wait_ms=WAIT_MS))
    await asyncio.sleep(0.1)

    fetching.cancel()
    await asyncio.sleep(0.1)
    assert asyncio.all_tasks() == before
