"""The admin client's requests that delete records, and that undo deletions or make them final."""

from collections import defaultdict
from collections.abc import Mapping

from walrusmq.client.errors import BrokerError, ClientError, check
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.network.cluster import Cluster
from walrusmq.protocol.error_codes import RETRIABLE_CODES, ErrorCode
from walrusmq.protocol.messages.delete_records import DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic
from walrusmq.protocol.messages.delete_topics import DeleteTopicsRequest, UndoRequest, UndoResponse
from walrusmq.protocol.topic_partition import by_topic

DELETE_TIMEOUT_S = 60
"""On a full disk, each partition may have to wait until those before it have freed some room."""
DELETE_TOPICS = 20
UNDO_VERSION = 6
"""The API key and the version of the request that carries an `UndoRequest`."""
UNDO_TIMEOUT_MS = 10_000


async def delete_records(cluster: Cluster, starts: Mapping[TopicPartition, int]) -> None:
    """Ask each partition's leader, and follow leaders that move. Raises ClientError."""
    pending = {TopicPartition(*where): offset for where, offset in starts.items()}
    topics = by_topic(pending)

    async def attempt() -> None:
        await cluster.refresh(set(topics))
        by_leader = defaultdict(list)
        for where in pending:
            by_leader[await cluster.leader(*where)].append(where)

        for leader, partitions in by_leader.items():
            request = DeleteRecordsRequest(timeout_ms=DELETE_TIMEOUT_S * 1000)
            some = {where: pending[where] for where in partitions}
            codes = await ask_leader(cluster, leader, request, some, wait_s=DELETE_TIMEOUT_S)
            for where in partitions:
                if not codes[where]:
                    del pending[where]
            for where in partitions:
                check(codes[where], f"purging {where}")

    try:
        await cluster.retry(f"purging {', '.join(topics)}", attempt, RETRIABLE_CODES)
    except ClientError as error:
        if len(pending) < len(starts):
            error.add_note(f"Only some partitions of {', '.join(topics)} were purged.")
        raise


async def ask_leader(
    cluster: Cluster, leader: int, request: DeleteRecordsRequest, starts: dict[TopicPartition, int], wait_s: float = 0
) -> dict[TopicPartition, int]:
    """Fill a request with new first offsets, and send it. Returns the error code of each partition."""
    for topic, numbers in by_topic(starts).items():
        partitions = [
            DeleteRecordsPartition(partition_index=at, offset=starts[TopicPartition(topic, at)]) for at in numbers
        ]
        request.topics.append(DeleteRecordsTopic(name=topic, partitions=partitions))

    response = await cluster.ask_node(leader, request, wait_s=wait_s)
    codes = {
        (topic.name, each.partition_index): each.error_code for topic in response.topics for each in topic.partitions
    }
    return {where: codes.get(where, ErrorCode.UNKNOWN_SERVER_ERROR) for where in starts}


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
