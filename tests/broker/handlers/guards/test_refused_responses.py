"""A refusal names what it refuses, so that the client can tell which part of its request has failed."""

import pytest
from support.wire.rights import API_BY_NAME, Cluster

from walrusmq.broker.handlers.guards.refused_responses import ErrorResults
from walrusmq.runtime.timing.time_slicer import run_to_end

ID = bytes(range(16))
ERROR = {"error_code": 29}
ENTITY = [{"entity_type": "user", "entity_name": "x"}]


def assert_has(found, expected):
    if isinstance(expected, dict):
        for name, value in expected.items():
            assert_has(getattr(found, name), value)
    elif isinstance(expected, list):
        for pair in zip(found, expected, strict=True):
            assert_has(*pair)
    else:
        assert found == expected


CASES = [
    (
        "Produce", 9, {"topic_data": [{"name": "t", "partition_data": [{"index": 3}, {"index": 4}]}]},
        {"responses": [{"name": "t", "partition_responses": [
            {"index": index, "base_offset": -1, "error_message": "why", **ERROR} for index in (3, 4)
        ]}]},
    ),
    ("Produce", 13, {"topic_data": [{"topic_id": ID}]}, {"responses": [{"topic_id": ID}]}),
    (
        "Fetch", 4, {"topics": [{"topic": "t", "partitions": [{"partition": 3}]}]},
        {"responses": [{"topic": "t", "partitions": [{"partition_index": 3, **ERROR}]}]},
    ),
    (
        "DeleteRecords", 2, {"topics": [{"name": "t", "partitions": [{"partition_index": 3}]}]},
        {"topics": [{"name": "t", "partitions": [{"partition_index": 3, "low_watermark": -1, **ERROR}]}]},
    ),
    (
        "OffsetForLeaderEpoch", 4, {"topics": [{"topic": "t", "partitions": [{"partition": 3}]}]},
        {"topics": [{"topic": "t", "partitions": [{"partition": 3, **ERROR}]}]},
    ),
    (
        "DescribeConfigs", 4, {"resources": [{"resource_type": 2, "resource_name": "t"}]},
        {"results": [{"resource_type": 2, "resource_name": "t", **ERROR}]},
    ),
    ("AlterClientQuotas", 1, {"entries": [{"entity": ENTITY}]}, {"entries": [{"entity": ENTITY, **ERROR}]}),
    (
        "WriteTxnMarkers", 1, {"markers": [{"producer_id": 7, "topics": [{"name": "t", "partition_indexes": [3]}]}]},
        {"markers": [{"producer_id": 7, "topics": [{"name": "t", "partitions": [{"partition_index": 3, **ERROR}]}]}]},
    ),
    ("InitProducerId", 4, {"producer_id": 7}, {"producer_id": -1, **ERROR}),
    ("DescribeGroups", 5, {"groups": ["g"]}, {"groups": [{"group_id": "g", **ERROR}]}),
    ("OffsetFetch", 8, {"groups": [{"group_id": "g"}]}, {"groups": [{"group_id": "g", **ERROR}]}),
    (
        "DescribeShareGroupOffsets", 0, {"groups": [{"group_id": "g", "topics": None}]},
        {"groups": [{"group_id": "g", "topics": [], **ERROR}]},
    ),
    ("DescribeLogDirs", 2, {"topics": None}, {"results": []}),
]  # fmt: skip


@pytest.mark.parametrize(("api", "version", "asked", "expected"), CASES, ids=[case[0] for case in CASES])
def test_a_refusal_mirrors_its_request(api, version, asked, expected):
    request = Cluster(None).build(API_BY_NAME[api].request, asked, version)
    response = run_to_end(ErrorResults(29, "why", version).result_for(API_BY_NAME[api].response, request))

    assert_has(response, expected)
