"""How the kit's calls find their nodes, and what they do to a group, without a child process in between."""

import asyncio
from types import SimpleNamespace as Part

import pytest
from support.external.plain_messages import request, response
from support.waiting import PATIENCE_S

from walrusmq import blocking
from walrusmq.client import TopicPartition
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.errors import NotCoordinator
from walrusmq.testing.nodes import local_controls
from walrusmq.testing.nodes.local_broker import LocalBroker
from walrusmq.testing.state.groups import RemovedMembers

T0, T1 = TopicPartition("t", 0), TopicPartition("t", 1)


class Leader:
    """A host whose node leads every partition, but only after it was asked ``refusals`` times."""

    def __init__(self, name, refusals=0):
        self.services, self.refusals = self, refusals
        self.name = name
        self.led = Part(get=TopicPartition)

    def ask(self, question):
        return asyncio.run(question(self))


@pytest.mark.parametrize(("refusals", "waited_s"), [(0, 10), (2, 30), (3, 40), (4, None)])
def test_a_question_waits_thirty_seconds_for_each_leader_and_is_answered_once(monkeypatch, refusals, waited_s):
    async def question(node, partition):
        asked.append(partition)
        node.refusals -= 1
        if node.refusals >= 0:
            raise NotCoordinator
        return node.name

    asked, pauses = [], []
    monkeypatch.setattr(local_controls, "time", Part(sleep=pauses.append))
    monkeypatch.setattr(local_controls, "clocks", Part(steady_s=lambda: 5 + 10 * len(pauses)))
    first, second, broker = Leader("a"), Leader("b", refusals), LocalBroker()
    broker._leaders = lambda _: {T0: first, T1: second if pauses else None}

    if waited_s is None:
        with pytest.raises(TimeoutError, match="t/1 has no leader that answers after 30 s"):
            broker._ask_leaders(question, None)
    else:
        assert (broker._ask_leaders(question, None), 10 * len(pauses)) == ({T0: "a", T1: "b"}, waited_s)
    assert asked.count(T0) == 1


def test_a_member_of_a_deleted_group_is_told_to_join_until_it_has():
    def beat(member_id, epoch, code, api="ShareGroupHeartbeat"):
        asked = request(api, group_id="g", member_id=member_id, member_epoch=epoch)
        return watcher(lambda *_: response(api, error_code=code), asked, None).error_code

    gone, unknown = ErrorCode.GROUP_ID_NOT_FOUND, ErrorCode.UNKNOWN_MEMBER_ID
    watcher = RemovedMembers()
    watcher.add("g", ["m"])
    assert [beat("m", 1, 0), beat("other", 1, gone), beat("m", 1, gone, "ConsumerGroupHeartbeat")] == [0, gone, unknown]
    assert [beat("m", 0, gone), beat("m", 0, 0), beat("m", 1, gone)] == [unknown, 0, gone]


@pytest.mark.medium
def test_a_group_gets_the_last_records_of_each_partition_again():
    with LocalBroker() as broker, blocking.Admin(broker.bootstrap_servers) as admin:
        broker.create_topic("t", partitions=2)
        admin.reset_group("g", {T0: 0})
        with pytest.raises(LookupError, match="hasn't read any record yet"):
            broker.redeliver("g", timeout=PATIENCE_S)
        for count in (0, True):
            with pytest.raises(ValueError, match=f"not {count}"):
                broker.redeliver("g", count)

        with blocking.Producer(broker.bootstrap_servers) as producer:
            for partition in (0, 0, 0, 1):
                producer.enqueue("t", b"v", partition=partition)

        for arguments, first in [((), 2), ((2,), 1), ((None,), 0)]:
            admin.reset_group("g", {T0: 3, T1: 1})
            records = broker.redeliver("g", *arguments, timeout=PATIENCE_S)
            assert [(each.partition, each.offset) for each in records] == [*((0, at) for at in range(first, 3)), (1, 0)]
            assert admin.group_offsets("g") == {T0: first, T1: 0}

        with pytest.raises(AssertionError, match="'g' has a lag of 4"):
            broker.redeliver("g", timeout=0)
