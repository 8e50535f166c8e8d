"""Several batches are in flight to a broker that follows Kafka's rules for sequence numbers, and fails in every way."""

import asyncio
import random
from collections import deque
from contextlib import suppress

import pytest
from support.clients.offline import in_client_time
from support.external.scripted_cluster import ADDRESS, ScriptedCluster
from support.seeds import seeds

from walrusmq.client import ClientError, Producer
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.produce import PartitionProduceResponse, ProduceResponse, TopicProduceResponse
from walrusmq.protocol.records.batch import decode_batches

REMEMBERED_BATCHES = 5
MAX_BATCH_RECORDS = 3
ROUNDS = 12
RETRIED = ("refusal", "timeout after the write", "lost request", "lost response")
TROUBLES = (*RETRIED, "large batches", "bad records", "forgetting", "short deadline")


class Partition:
    """Like Kafka, it takes any sequence number from a producer that it doesn't know."""

    def __init__(self, chance, troubles):
        self.numbers = []
        self.producers = {}
        self.bad = set()
        self._chance = chance
        self._troubles = troubles

    def produce(self, request):
        trouble = self._chance.choice(self._troubles) if self._chance.random() < 0.25 else None
        if trouble == "lost request":
            return None

        (batch,) = decode_batches(bytes(request.topic_data[0].partition_data[0].records))
        code, offset = (ErrorCode.NOT_ENOUGH_REPLICAS, -1) if trouble == "refusal" else self._append(batch)
        if trouble == "lost response":
            return None
        if trouble == "timeout after the write":
            code = ErrorCode.REQUEST_TIMED_OUT

        result = PartitionProduceResponse(index=0, error_code=code, base_offset=offset)
        return ProduceResponse(responses=[TopicProduceResponse(name="t", partition_responses=[result])])

    def _append(self, batch):
        numbers = [int(record.value) for record in batch.records]
        if self.bad.intersection(numbers) or ("large batches" in self._troubles and len(numbers) > MAX_BATCH_RECORDS):
            return ErrorCode.MESSAGE_TOO_LARGE, -1

        sequences = range(batch.header.base_sequence, batch.header.base_sequence + len(numbers))
        known = self.producers.setdefault(batch.header.producer_id, deque(maxlen=REMEMBERED_BATCHES))
        if sequences in dict(known):
            return 0, dict(known)[sequences]
        if known and sequences.start != known[-1][0].stop:
            return ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, -1

        known.append((sequences, len(self.numbers)))
        self.numbers += numbers
        return 0, known[-1][1]


@pytest.mark.parametrize("seed", seeds(40, 1000))
@in_client_time
async def test_each_record_is_stored_once_and_in_order_or_fails(monkeypatch, seed):
    chance = random.Random(seed)
    troubles = chance.sample(TROUBLES, chance.randint(1, 5))
    partition = Partition(chance, troubles)
    cluster = ScriptedCluster(monkeypatch)
    cluster.script("Produce", partition.produce)
    cluster.delays_s["Produce"] = 0.03

    deliveries = []
    timeout_ms = 1200 if "short deadline" in troubles else 600_000
    async with Producer(ADDRESS, batch_bytes=150, delivery_timeout_ms=timeout_ms) as producer:
        for _ in range(ROUNDS):
            for number in range(len(deliveries), len(deliveries) + chance.randrange(30)):
                if "bad records" in troubles and chance.random() < 0.05:
                    partition.bad.add(number)
                deliveries.append(await producer.enqueue("t", b"%d" % number))
                if chance.random() < 0.1:
                    await asyncio.sleep(chance.uniform(0, 0.02))

            with suppress(ClientError):
                await producer.flush()
            if "forgetting" in troubles:
                partition.producers.clear()

    assert partition.numbers == sorted(set(partition.numbers)), troubles
    failed = {number for number, delivery in enumerate(deliveries) if delivery.exception()}
    for number in set(range(len(deliveries))) - failed:
        assert partition.numbers[deliveries[number].result().offset] == number, troubles

    has_bad_records_in_doubt = "bad records" in troubles and set(RETRIED[1:]).intersection(troubles)
    if not has_bad_records_in_doubt and {"forgetting", "short deadline"}.isdisjoint(troubles):
        assert failed == partition.bad, troubles
