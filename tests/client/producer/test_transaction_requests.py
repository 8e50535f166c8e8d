"""What a transaction asks in each protocol, and which outcome each sequence of answers has. All in virtual time."""

import asyncio

import pytest
from support.clients.offline import elapsed_s, in_client_time
from support.external.plain_messages import plain, response
from support.external.scripted_cluster import ADDRESS, ScriptedCluster

from walrusmq.client import ClientError, Producer, TopicPartition
from walrusmq.protocol.error_codes import ErrorCode as Code
from walrusmq.protocol.messages.api_versions import FinalizedFeatureKey
from walrusmq.protocol.records.header import parse_header

LOST = None
OFFSETS = {TopicPartition("in", 0): 5, TopicPartition("in", 1): 6}
NAMES = {
    "InitProducerId": "init",
    "AddPartitionsToTxn": "partitions",
    "AddOffsetsToTxn": "group",
    "TxnOffsetCommit": "offsets",
    "Produce": "produce",
}


class Coordinator(ScriptedCluster):
    """Each new epoch is one higher. ``codes`` has the next error codes of each kind of request."""

    def __init__(self, monkeypatch):
        super().__init__(monkeypatch)
        self.level = 2
        self.epoch = 0
        self.codes = {}

        list_versions = self.answers["ApiVersions"]
        self.answers["ApiVersions"] = lambda request: self._with_level(list_versions(request))
        self.answers |= dict.fromkeys([*NAMES, "EndTxn"], self._answer)

    def steps(self):
        return " ".join(name for each in self.asked if (name := self._name_of(each)))

    @staticmethod
    def _name_of(asked):
        return ["abort", "commit"][asked.request.committed] if asked.api == "EndTxn" else NAMES.get(asked.api)

    def _with_level(self, versions):
        versions.finalized_features_epoch = 1
        versions.finalized_features = [FinalizedFeatureKey(name="transaction.version", max_version_level=self.level)]
        return versions

    def _answer(self, request):
        asked = self.asked[-1]
        left = self.codes.get(self._name_of(asked))
        code = left.pop(0) if left else 0
        if code is LOST:
            return None

        if asked.api == "Produce":
            return response("Produce", responses=[{"name": "t", "partition_responses": [{"error_code": code}]}])
        if asked.api == "AddPartitionsToTxn":
            results = [{"partition_error_code": each} for each in (code and Code.OPERATION_NOT_ATTEMPTED, code)]
            return response(asked.api, results_by_topic_v3_and_below=[{"results_by_partition": results}])
        if asked.api == "TxnOffsetCommit":
            results = [{"error_code": each} for each in (code and Code.NOT_COORDINATOR, code)]
            return response(asked.api, topics=[{"partitions": results}])
        if asked.api == "InitProducerId" or (asked.api == "EndTxn" and asked.version == 5):
            self.epoch += not code
            return response(asked.api, error_code=code, producer_id=9, producer_epoch=self.epoch)
        return response(asked.api, error_code=code)


@pytest.fixture
def cluster(monkeypatch):
    return Coordinator(monkeypatch)


def producer_of(**options):
    options = {"transaction_timeout_ms": 20_000, "delivery_timeout_ms": 1000, "request_timeout_ms": 700} | options
    return Producer(ADDRESS, transactional_id="x", **options)


@pytest.mark.parametrize(
    ("level", "produce_version", "versions", "epochs"),
    [
        (1, 12, [5, 3, 11, 4, 4, 4, 3, 11, 4, 5, 3, 11, 4], [(1, 0), (1, 1), (2, 0)]),
        (2, 11, [5, 3, 11, 4, 4, 4, 3, 11, 4, 5, 3, 11, 4], [(1, 0), (1, 1), (2, 0)]),
        (2, 13, [5, 12, 5, 5, 12, 5, 12, 5], [(1, 0), (2, 0), (3, 0)]),
    ],
)
@in_client_time
async def test_each_protocol_has_its_own_requests_versions_and_epochs(
    cluster, level, produce_version, versions, epochs
):
    cluster.level, cluster.max_versions["Produce"] = level, produce_version
    async with producer_of() as producer:
        async with producer.transaction():
            await producer.send_offsets_to_transaction({}, "g")

        for end in (producer.commit_transaction, producer.abort_transaction, producer.commit_transaction):
            await producer.begin_transaction()
            await producer.send("t", b"v")
            if "offsets" not in cluster.steps():
                await producer.send_offsets_to_transaction(OFFSETS, "g")
            await end()

    asked = [each for each in cluster.asked if each.api in (*NAMES, "EndTxn")]
    headers = [
        parse_header(each.request.topic_data[0].partition_data[0].records) for each in cluster.requests("Produce")
    ]
    assert [each.version for each in asked] == versions
    assert [(each.producer_epoch, each.base_sequence) for each in headers] == epochs

    own = {"transactional_id": "x", "producer_id": 9, "producer_epoch": 1}
    parts = [{"committed_offset": 5}, {"partition_index": 1, "committed_offset": 6}]
    expected = {
        "InitProducerId": {"transactional_id": "x", "transaction_timeout_ms": 20_000},
        "AddPartitionsToTxn": {
            f"v3_and_below_{name}": value
            for name, value in (own | {"topics": [{"name": "t", "partitions": [0]}]}).items()
        },
        "AddOffsetsToTxn": own | {"group_id": "g"},
        "TxnOffsetCommit": own | {"group_id": "g", "topics": [{"name": "in", "partitions": parts}]},
        "EndTxn": own | {"committed": True},
    }
    firsts = {each.api: plain(each.request) for each in reversed(asked) if each.api != "Produce"}
    assert firsts == {api: expected[api] for api in firsts}
    assert [(each.request.key_type, each.request.coordinator_keys) for each in cluster.requests("FindCoordinator")] == [
        (1, ["x"]),
        (0, ["g"]),
    ]


async def outcome_of(step):
    try:
        await step
    except ClientError as error:
        return f"{type(error).__name__}: {error}"
    return "done"


UNKNOWN = "OutcomeUnknown: the transaction may or may not have committed"
EARLY = "TransactionTimedOut: the broker has aborted the transaction before its transaction_timeout_ms of 20 s"
ABORTED = "TransactionAborted: the transaction was aborted: "
FENCED = "Fenced: this producer is fenced: a newer one has the transactional id x"
REFUSED = "BrokerError: committing with transactional id x: TRANSACTIONAL_ID_AUTHORIZATION_FAILED"


@pytest.mark.parametrize(
    ("codes", "steps", "outcome", "next_outcome"),
    [
        ({"commit": [LOST, Code.CONCURRENT_TRANSACTIONS]}, "commit commit commit", "done", "done"),
        ({"commit": [Code.INVALID_TXN_STATE]}, "commit abort", EARLY, "done"),
        ({"commit": [LOST, Code.INVALID_TXN_STATE]}, "commit commit abort", EARLY, "done"),
        ({"commit": [LOST, Code.INVALID_PRODUCER_EPOCH], "abort": [47]}, "commit commit abort init", EARLY, "done"),
        ({"commit": [Code.INVALID_PRODUCER_ID_MAPPING], "abort": [49]}, "commit abort init", ABORTED, "done"),
        ({"commit": [LOST, Code.INVALID_PRODUCER_ID_MAPPING]}, "commit commit abort", UNKNOWN, "OutcomeUnknown: no"),
        ({"commit": [53]}, "commit abort", REFUSED, "done"),
        ({"commit": [Code.NOT_COORDINATOR, 53]}, "commit commit", UNKNOWN, "OutcomeUnknown: no"),
        ({"commit": [90], "abort": [90], "init": [90]}, "commit abort init", FENCED, FENCED),
        ({"commit": [LOST, 90], "abort": [90], "init": [90]}, "commit commit abort init", UNKNOWN, FENCED),
        ({"commit": [Code.CONCURRENT_TRANSACTIONS] * 99}, None, ABORTED, "done"),
        ({"commit": [LOST] * 99}, None, UNKNOWN, "OutcomeUnknown: no"),
        ({"produce": [Code.INVALID_TXN_STATE]}, "abort", EARLY, "done"),
        ({"produce": [Code.UNKNOWN_PRODUCER_ID]}, "abort", ABORTED, "done"),
        ({"produce": [29]}, "abort", "BrokerError", "done"),
        ({"produce": [29], "abort": [53, 53]}, "abort", "BrokerError", "BrokerError: aborting with"),
    ],
)
@in_client_time
async def test_a_commit_is_unknown_only_if_an_attempt_may_have_taken_effect(
    cluster, codes, steps, outcome, next_outcome
):
    async with producer_of() as producer:
        cluster.codes = {name: list(each) for name, each in codes.items()}
        await producer.begin_transaction()
        producer.send_nowait("t", b"v")

        assert (await outcome_of(producer.commit_transaction())).startswith(outcome)
        assert cluster.steps() == f"init produce {steps}" or (steps is None and 0.5 < elapsed_s() <= 1)
        if outcome != UNKNOWN:
            assert (await outcome_of(producer.commit_transaction())).startswith(outcome)

        assert (await outcome_of(producer.begin_transaction())).startswith(next_outcome)
        await outcome_of(producer.abort_transaction())

    lookups = len(cluster.requests("FindCoordinator"))
    assert (lookups > 1) == bool({LOST, Code.NOT_COORDINATOR} & {*codes.get("commit", ())})


@pytest.mark.parametrize(
    ("codes", "call", "steps", "outcome"),
    [
        ({}, "commit_transaction", "commit", "done"),
        ({}, "abort_transaction", "abort abort", "done"),
        ({"abort": [48]}, "abort_transaction", "abort commit", "ClientError: the transaction can't be aborted"),
        ({"abort": [53]}, "abort_transaction", "abort", UNKNOWN),
        ({"abort": [0, 90], "init": [90]}, "abort_transaction", "abort abort init", FENCED),
        ({}, "close", "abort abort", "done"),
    ],
)
@in_client_time
async def test_a_commit_in_doubt_is_settled_as_the_next_call_asks(cluster, codes, call, steps, outcome):
    async with producer_of() as producer:
        cluster.codes = {"commit": [LOST, 53]}
        await producer.begin_transaction()
        await producer.send("t", b"v")
        assert (await outcome_of(producer.commit_transaction())).startswith(UNKNOWN)

        cluster.asked.clear()
        cluster.codes = {name: list(each) for name, each in codes.items()}
        assert ((await outcome_of(getattr(producer, call)()))[: len(outcome)], cluster.steps()) == (outcome, steps)


@pytest.mark.parametrize(
    ("codes", "age_s", "outcome"),
    [
        ({"partitions": [29]}, 0, "BrokerError: writing to t with transactional id x: TOPIC_AUTHORIZATION_FAILED"),
        ({"partitions": [Code.POLICY_VIOLATION]}, 0, "too many transactional ids"),
        ({"partitions": [Code.CONCURRENT_TRANSACTIONS]}, 0, "done"),
        ({"group": [30]}, 0, "BrokerError: committing for group g with transactional id x: GROUP_AUTHORIZATION_FAILED"),
        ({"offsets": [Code.UNKNOWN_MEMBER_ID]}, 0, ABORTED),
        ({"produce": [47]}, 20, "since it took longer than 20 s"),
        ({"produce": [47]}, 19, EARLY),
    ],
)
@in_client_time
async def test_a_block_ends_with_the_error_that_explains_a_refusal(cluster, codes, age_s, outcome):
    async def run(producer):
        async with producer.transaction():
            await asyncio.sleep(age_s)
            await producer.send("t", b"v")
            await producer.send_offsets_to_transaction(OFFSETS, "g")

    cluster.level = 1
    async with producer_of() as producer:
        cluster.codes = {name: list(each) for name, each in codes.items()}
        assert outcome in await outcome_of(run(producer))
        assert cluster.steps().endswith("commit" if outcome == "done" else "abort init")
        assert await outcome_of(run(producer)) == "done"


@pytest.mark.parametrize(
    ("call", "timeout_ms", "waited_s"), [("close", 9000, 5), ("close", 700, 0.7), ("abort", 700, 0.7)]
)
@in_client_time
async def test_an_abort_waits_only_a_while_for_a_silent_coordinator(cluster, caplog, call, timeout_ms, waited_s):
    async with producer_of(request_timeout_ms=timeout_ms, delivery_timeout_ms=30_000) as producer:
        await producer.begin_transaction()
        await producer.send("t", b"v")
        cluster.silent.add(1)
        await (producer.close() if call == "close" else producer.abort_transaction())
        assert elapsed_s() == pytest.approx(waited_s, abs=0.01)

    assert "a transaction may stay open" in caplog.messages[-1]
    assert ("in the middle of a transaction" in caplog.messages[0]) == (call == "close")


@pytest.mark.parametrize(
    ("options", "is_valid"),
    [
        ({"transactional_id": "x" * 32767, "transaction_timeout_ms": 2**31 - 1}, True),
        ({"transactional_id": "x", "transaction_timeout_ms": 1, "batch_bytes": 1 << 20}, True),
        ({"transactional_id": "é" * 16384}, False),
        ({"transactional_id": ""}, False),
        ({"transactional_id": 1}, False),
        ({"transactional_id": "x", "acks": 1}, False),
        *(({"transactional_id": "x", "transaction_timeout_ms": each}, False) for each in (0, 2**31, 1.5)),
        *(({"batch_bytes": each}, False) for each in (0, (1 << 20) + 1)),
    ],
    ids=lambda value: str(value)[-50:],
)
def test_options_must_fit_the_protocols_fields(options, is_valid):
    if is_valid:
        Producer(**options)
    else:
        with pytest.raises(ValueError, match=r"must be|need"):
            Producer(**options)


@in_client_time
async def test_two_starts_at_once_do_not_fence_each_other(cluster):
    producer = producer_of()
    await asyncio.gather(producer.start(), producer.start())
    await producer.close()
    assert cluster.steps() == "init"
