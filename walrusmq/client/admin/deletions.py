"""The admin client's requests that delete records, and that undo deletions or make them final."""

from collections import defaultdict
from collections.abc import Mapping

from walrusmq.client.errors import BrokerError, ClientError, check
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.network.cluster import Cluster
from walrusmq.protocol.error_codes import RETRIABLE_CODES, ErrorCode
from walrusmq.protocol.messages.delete_records import DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic
from walrusmq.protocol.messages.delete_topics import DeleteTopicsRequest, UndoRequest, UndoResponse

DELETE_TIMEOUT_S = 60
"""On a full disk, each partition may have to wait until those before it have freed some room."""
DELETE_TOPICS = 20
UNDO_VERSION = 6
"""The API key and the version of the request that carries an `UndoRequest`."""
UNDO_TIMEOUT_MS = 10_000


async def delete_records(cluster: Cluster, topic: str, starts: Mapping[int, int]) -> None:
    """Ask each partition's leader, and follow leaders that move. Raises ClientError."""
    pending = dict(starts)

    async def ask(leader: int, partitions: list[DeleteRecordsPartition]) -> None:
        topics = [DeleteRecordsTopic(name=topic, partitions=partitions)]
        request = DeleteRecordsRequest(topics=topics, timeout_ms=DELETE_TIMEOUT_S * 1000)
        response = await cluster.ask_node(leader, request, wait_s=DELETE_TIMEOUT_S)

        codes = {result.partition_index: result.error_code for each in response.topics for result in each.partitions}
        refusals = []
        for index in (partition.partition_index for partition in partitions):
            if code := codes.get(index, ErrorCode.UNKNOWN_SERVER_ERROR):
                refusals.append(BrokerError(code, f"purging {TopicPartition(topic, index)}"))
            else:
                del pending[index]
        if refusals:
            raise refusals[0]

    async def attempt() -> None:
        await cluster.refresh({topic})
        by_leader = defaultdict(list)
        for index, offset in pending.items():
            leader = await cluster.leader(topic, index)
            by_leader[leader].append(DeleteRecordsPartition(partition_index=index, offset=offset))

        for leader, partitions in by_leader.items():
            await ask(leader, partitions)

    try:
        await cluster.retry(f"purging {topic}", attempt, RETRIABLE_CODES)
    except ClientError as error:
        if len(pending) < len(starts):
            error.add_note(f"Only some partitions of {topic} were purged.")
        raise


async def ask_to_undo(cluster: Cluster, what: str, request: UndoRequest) -> UndoResponse:
    """Raises a ClientError. Its code is UNSUPPORTED_VERSION if the broker has no restore points."""
    response = None
    if (await cluster.retry(what, cluster.any_connection)).offers(DELETE_TOPICS, UNDO_VERSION):
        carrier = DeleteTopicsRequest(undo=request, timeout_ms=UNDO_TIMEOUT_MS)
        response = (await cluster.ask(carrier, version=UNDO_VERSION)).undo

    if response is None:
        why = "this broker keeps no restore points: they need WalrusMQ 0.15.0 or later"
        raise BrokerError(ErrorCode.UNSUPPORTED_VERSION, what, why)
    check(response.error_code, what, response.error_message)
    return response
