"""ApiVersions: version ranges, features, and the check of the cluster and node ids."""

from typing import Any

import pytest
from support.metadata.handler_fakes import FakeContext, FakeNode, answer

from walrusmq.broker.handlers import HANDLER_MODULES
from walrusmq.broker.handlers.api_versions import FEATURES, MAX_KEPT_SOFTWARE_LENGTH, api_versions
from walrusmq.protocol.codec import codec
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.api_versions import ApiVersionsRequest

#: The ranges that Apache Kafka 4.4 prints.
KAFKA_RANGES = {
    0: (0, 13),
    1: (4, 18),
    2: (1, 11),
    3: (0, 13),
    8: (2, 10),
    9: (1, 10),
    10: (0, 6),
    11: (0, 9),
    12: (0, 4),
    13: (0, 5),
    14: (0, 5),
    15: (0, 6),
    16: (0, 5),
    17: (0, 1),
    18: (0, 5),
    19: (2, 7),
    20: (1, 6),
    21: (0, 2),
    22: (0, 5),
    23: (2, 4),
    24: (0, 5),
    25: (0, 4),
    26: (0, 5),
    27: (1, 2),
    28: (0, 6),
    29: (1, 3),
    30: (1, 3),
    31: (1, 3),
    32: (1, 4),
    33: (0, 2),
    34: (1, 2),
    35: (1, 5),
    36: (0, 2),
    37: (0, 3),
    38: (1, 3),
    39: (1, 2),
    40: (1, 2),
    41: (1, 3),
    42: (0, 3),
    43: (0, 2),
    44: (0, 1),
    45: (0, 1),
    46: (0, 0),
    47: (0, 0),
    48: (0, 1),
    49: (0, 1),
    50: (0, 0),
    51: (0, 0),
    55: (0, 2),
    60: (0, 2),
    61: (0, 0),
    64: (0, 0),
    65: (0, 0),
    66: (0, 2),
    68: (0, 1),
    69: (0, 1),
    74: (0, 1),
    75: (0, 0),
    76: (1, 1),
    77: (1, 1),
    78: (1, 2),
    79: (1, 2),
    81: (0, 0),
    90: (0, 1),
    91: (0, 0),
    92: (0, 0),
}


def hello(name: str = "test", version: str = "1.0", cluster: str | None = None, node: int = -1) -> ApiVersionsRequest:
    return ApiVersionsRequest(
        client_software_name=name, client_software_version=version, cluster_id=cluster, node_id=node
    )


@pytest.mark.parametrize("version", range(6))
def test_each_api_with_a_handler_has_kafkas_range(version: int) -> None:
    offered = answer(api_versions, hello(), FakeNode(), version)
    ranges = {api.api_key: (api.min_version, api.max_version) for api in offered.api_keys}
    assert ranges == {key: KAFKA_RANGES[key] for key in HANDLER_MODULES}
    assert [api.api_key for api in offered.api_keys] == sorted(ranges)
    assert offered.error_code == 0


def test_features_are_finalized() -> None:
    node = FakeNode()
    offered = answer(api_versions, hello(), node, 4)
    supported = {each.name: (each.min_version, each.max_version) for each in offered.supported_features}
    finalized = {each.name: each.max_version_level for each in offered.finalized_features}
    assert (supported["metadata.version"], supported["group.version"]) == ((7, 33), (0, 1))
    assert finalized == {"metadata.version": 33, **FEATURES}
    assert offered.finalized_features_epoch == node.image.applied_index


@pytest.mark.parametrize(
    ("name", "version"),
    [
        ("", "1"),
        ("x", ""),
        ("a b", "1"),
        ("-x", "1"),
        ("x-", "1"),
        ("x", "1/2"),
        ("ä", "1"),
        ("x_y", "1"),
        ("x", "1\n"),
    ],
)
def test_odd_software_names_are_refused(name: str, version: str) -> None:
    refused = answer(api_versions, hello(name, version), FakeNode(), 3)
    assert refused.error_code == ErrorCode.INVALID_REQUEST
    assert refused.api_keys == refused.supported_features == refused.finalized_features == []
    assert refused.finalized_features_epoch == -1


@pytest.mark.parametrize(("name", "version"), [("x.y-z1", "1.0-a"), ("x", "1"), ("x" * 300, "1")])
def test_ordinary_software_names_are_accepted(name: str, version: str) -> None:
    assert answer(api_versions, hello(name, version), FakeNode(), 3).error_code == 0


def test_the_response_is_cached_per_version_until_the_image_changes() -> None:
    node = FakeNode()
    first = [api_versions(hello(), FakeContext(node, version)) for version in (3, 4)]  # type: ignore[arg-type]
    again = [api_versions(hello(), FakeContext(node, version)) for version in (3, 4)]  # type: ignore[arg-type]
    assert first[0] is again[0]
    assert first[1] is again[1]
    assert first[0] is not first[1]
    epoch = answer(api_versions, hello(), node, 3).finalized_features_epoch
    node.join(2)
    assert answer(api_versions, hello(), node, 3).finalized_features_epoch == epoch + 1


def test_old_versions_need_no_software_name() -> None:
    assert answer(api_versions, ApiVersionsRequest(), FakeNode(), 2).error_code == 0


MINE = FakeNode().me.cluster_id


@pytest.mark.parametrize(
    ("cluster", "node", "expected"),
    [
        (None, -1, ErrorCode.NONE),
        (MINE, 1, ErrorCode.NONE),
        (MINE, 2, ErrorCode.REBOOTSTRAP_REQUIRED),
        ("another", 1, ErrorCode.REBOOTSTRAP_REQUIRED),
        (MINE, -1, ErrorCode.INVALID_REQUEST),
        (None, 1, ErrorCode.INVALID_REQUEST),
        (None, -2, ErrorCode.INVALID_REQUEST),
        ("another", -1, ErrorCode.INVALID_REQUEST),
    ],
)
def test_a_request_for_another_cluster_or_node_gets_rebootstrap_required(
    cluster: str | None, node: int, expected: ErrorCode
) -> None:
    told = answer(api_versions, hello(cluster=cluster, node=node), FakeNode(), 5)
    assert told.error_code == expected
    assert bool(told.api_keys) == (expected is ErrorCode.NONE)


def test_version_4_needs_no_cluster_or_node_id() -> None:
    """The body is spelled out, because a round trip through our codec would hide fields that version 4 lacks."""
    body = b"\x05test\x041.0\x00"  # software name, software version, no tagged fields
    request, end = codec(ApiVersionsRequest, 4).decode(body)
    assert (request, end) == (hello(), len(body))
    assert answer(api_versions, request, FakeNode(), 4).error_code == 0


@pytest.mark.parametrize(
    ("name", "version", "is_librdkafka", "stalls"),
    [
        ("librdkafka", "2.0.2", True, False),
        ("librdkafka", "v2.1.0", True, True),
        ("librdkafka", "2.10.0", True, False),
        ("wrapper", "1.0-rdkafka-2.9.0", True, True),
        ("wrapper", "2.3.0-rdkafka-2.16.0", True, False),
        ("confluent-kafka-go", "2.3.0", True, True),
        ("apache-kafka-java", "2.8.0", False, False),
        ("n" * 100, "1" * 100, False, False),
    ],
    ids=lambda value: str(value)[:24],
)
def test_librdkafka_and_its_stalling_releases_are_recognized(name, version, is_librdkafka, stalls) -> None:
    context: Any = FakeContext(FakeNode(), 3)

    api_versions(ApiVersionsRequest(client_software_name=name, client_software_version=version), context)

    connection, kept = context.connection, slice(MAX_KEPT_SOFTWARE_LENGTH)
    assert (connection.is_librdkafka, connection.stalls_at_new_leader) == (is_librdkafka, stalls)
    assert (connection.software, connection.software_version) == (name[kept], version[kept])
