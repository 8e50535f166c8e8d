"""A broker process remembers its idempotent producers after it is killed or stopped."""

import pytest
from support.clients.confluent import end_offset
from support.clients.topics import make_topic
from support.processes.broker_process import StartBroker
from support.wire.raw_client import RawClient, produce_request

from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.init_producer_id import InitProducerIdRequest
from walrusmq.protocol.messages.produce import PartitionProduceResponse
from walrusmq.protocol.records.batch import Producer, Record, encode_batch

PRODUCE_VERSION = 9


def new_producer_id(client: RawClient) -> int:
    answer = client.ask(InitProducerIdRequest(transactional_id=None, transaction_timeout_ms=60_000), 4)
    assert (answer.error_code, answer.producer_epoch) == (0, 0)
    return int(answer.producer_id)


def put_sequence(client: RawClient, topic: str, producer_id: int, sequence: int) -> PartitionProduceResponse:
    """Produce one batch of three records from ``sequence`` on."""
    records = [Record(offset, 1_700_000_000_000, None, b"%d" % (sequence + offset)) for offset in range(3)]
    batch = encode_batch(records, producer=Producer(producer_id, 0, sequence))
    answer = client.ask(produce_request(topic, batch), PRODUCE_VERSION)
    result = answer.responses[0].partition_responses[0]
    assert isinstance(result, PartitionProduceResponse)
    return result


@pytest.mark.parametrize("way_down", ["kill", "stop"])
def test_sequences_and_producer_ids_survive_a_restart(start_broker: StartBroker, way_down: str) -> None:
    broker = start_broker()
    topic = make_topic(broker)
    with RawClient(broker.bootstrap) as client:
        producer_id = new_producer_id(client)
        first = put_sequence(client, topic, producer_id, 0)
    getattr(broker, way_down)()
    broker.start()
    with RawClient(broker.bootstrap) as client:
        again = put_sequence(client, topic, producer_id, 0)
        assert (again.error_code, again.base_offset) == (0, first.base_offset)
        assert put_sequence(client, topic, producer_id, 9).error_code == ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
        assert put_sequence(client, topic, producer_id, 3).error_code == 0
        assert new_producer_id(client) > producer_id
    assert end_offset(broker.bootstrap, topic) == 6
