"""A planned fault changes nothing that outlives it: the same request gets the same answer before and after."""

import asyncio
from contextlib import suppress

import pytest
from support.nodes.embedded import Wire, fetch

from walrusmq.protocol.messages.find_coordinator import FindCoordinatorRequest
from walrusmq.protocol.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from walrusmq.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from walrusmq.protocol.messages.offset_fetch import OffsetFetchRequest, OffsetFetchRequestTopic
from walrusmq.testing.nodes.local_broker import LocalBroker

ENDS = [ListOffsetsPartition(partition_index=index, timestamp=-1, current_leader_epoch=-1) for index in (0, 1)]
READS = [
    ("Metadata", MetadataRequest(topics=None), 9),
    ("Metadata", MetadataRequest(topics=[MetadataRequestTopic(name=name) for name in "tu"]), 9),
    ("Metadata", MetadataRequest(topics=[MetadataRequestTopic(name="t")]), 12),
    ("Fetch", fetch("t", 0), 12),
    ("Fetch", fetch("t", 1), 12),
    ("ListOffsets", ListOffsetsRequest(replica_id=-1, topics=[ListOffsetsTopic(name="t", partitions=ENDS)]), 5),
    (
        "OffsetFetch",
        OffsetFetchRequest(group_id="g", topics=[OffsetFetchRequestTopic(name="t", partition_indexes=[0])]),
        7,
    ),
    ("FindCoordinator", FindCoordinatorRequest(key="g"), 3),
]
FAULTS = [
    lambda broker, kind, aim: broker.fail(kind, error="LEADER_NOT_AVAILABLE", **aim),
    lambda broker, kind, aim: broker.delay(kind, 0.001, **aim),
    lambda broker, kind, aim: broker.drop_connection(kind, after="request", **aim),
    lambda broker, kind, aim: broker.drop_connection(kind, after="append", **aim),
]
AIMS = [{}, {"topic": "t"}, {"topic": "t", "partition": 0}]


async def answer(broker, request, version):
    async with Wire(*await asyncio.open_connection("127.0.0.1", broker.port)) as wire:
        return await wire.ask(request, version)


@pytest.mark.medium
async def test_no_fault_changes_a_later_answer():
    with LocalBroker(offsets_topic_num_partitions=1, assert_faults_used=False) as broker:
        for topic in "tu":
            broker.create_topic(topic, partitions=2)
        broker.send("t", b"a", partition=0)
        await answer(broker, *READS[-1][1:])
        assert broker.groups == {}  # which waits for the coordinator

        used = 0
        for kind, request, version in READS:
            before = await answer(broker, request, version)
            for plan, aim in ((plan, aim) for plan in FAULTS for aim in AIMS):
                try:
                    fault = plan(broker, kind, aim)
                except ValueError:  # such a request names no topic or partition
                    continue
                with fault, suppress(EOFError, ConnectionError):
                    await answer(broker, request, version)

                used += fault.used
                assert await answer(broker, request, version) == before, fault
        assert used > 60
