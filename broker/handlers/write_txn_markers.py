"""WriteTxnMarkers: an operator aborts a transaction that blocks read_committed consumers (KIP-664).

Nodes send each other markers with an internal request instead. A client's marker goes through the coordinator, which
fences the producer and aborts the transaction in all its partitions, so that no transaction is ever half committed.
"""

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.guards.needs import ALTER, CLUSTER_ACTION, on_cluster
from walrusmq.broker.partitions.led_partitions import NO_EPOCH
from walrusmq.broker.server.handling import handles
from walrusmq.protocol.errors import ErrorCode, InvalidRequest, KafkaError
from walrusmq.protocol.messages.write_txn_markers import (
    WritableTxnMarker,
    WritableTxnMarkerPartitionResult,
    WritableTxnMarkerResult,
    WritableTxnMarkerTopicResult,
    WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
)


@handles(WriteTxnMarkersRequest, needs=on_cluster(CLUSTER_ACTION, or_else=ALTER))
async def write_txn_markers(request: WriteTxnMarkersRequest, context: Context) -> WriteTxnMarkersResponse:
    """Abort the transaction in each partition. It isn't an error if the producer has no open transaction there."""
    response = WriteTxnMarkersResponse()
    async for marker in context.slicer.each(request.markers):
        result = WritableTxnMarkerResult(producer_id=marker.producer_id)
        response.markers.append(result)
        async for topic in context.slicer.each(marker.topics):
            partitions = [
                WritableTxnMarkerPartitionResult(
                    partition_index=index, error_code=await _abort(marker, topic.name, index, context)
                )
                async for index in context.slicer.each(topic.partition_indexes)
            ]
            result.topics.append(WritableTxnMarkerTopicResult(name=topic.name, partitions=partitions))
    return response


async def _abort(marker: WritableTxnMarker, topic: str, index: int, context: Context) -> ErrorCode:
    node = context.node
    try:
        partition = node.led.find(topic, index, NO_EPOCH)
        if marker.transaction_result:
            raise InvalidRequest("only its producer can commit a transaction")
        await node.transaction_peers().overdue.abort(partition, marker.producer_id, marker.producer_epoch)
    except KafkaError as error:
        return error.code
    return ErrorCode.NONE
