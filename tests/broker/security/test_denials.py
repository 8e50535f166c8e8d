"""The authorizer that the settings ask for, and the log of what it denies."""

import pytest
from support.timing.clocks import StoppedClock

from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.monitoring.node_metrics import new_metrics
from walrusmq.broker.security.denials import LINES_PER_S, MAX_LOGGED_NAME_LENGTH, REPEAT_S, new_authorizer
from walrusmq.broker.settings import Settings
from walrusmq.protocol.acls import Operation, ResourceType

USUAL = {
    "principal": "User:a",
    "host": "10.0.0.1",
    "operation": Operation.READ,
    "kind": ResourceType.TOPIC,
    "name": "t",
}


@pytest.fixture
def clock():
    return StoppedClock()


@pytest.fixture
def authorizer(clock):
    settings = Settings.load({"authorizer": "standard", "super.users": "User:root; User:CN=a b"}, environ={})
    return new_authorizer(settings, ClusterImage(), new_metrics(), clock)


def test_each_listed_super_user_counts_and_nobody_else(authorizer):
    accesses = [authorizer.access(f"User:{name}", "10.0.0.1") for name in ("root", "CN=a b", "a")]
    assert [access.allows(Operation.ALTER, ResourceType.CLUSTER) for access in accesses] == [True, True, False]


@pytest.mark.parametrize(
    "other",
    [
        {"principal": "User:b"},
        {"host": "10.0.0.2"},
        {"operation": Operation.WRITE},
        {"kind": ResourceType.GROUP},
        {"name": "u"},
    ],
)
def test_a_denial_hides_only_its_own_repetitions_and_only_for_a_while(authorizer, clock, caplog, other):
    for denial in (USUAL, USUAL, USUAL | other):
        authorizer.denied(**denial)
    assert len(set(caplog.messages)) == len(caplog.messages) == 2

    clock.seconds += REPEAT_S
    authorizer.denied(**USUAL)
    assert caplog.messages[2:] == caplog.messages[:1]


def test_a_denial_that_was_lost_in_a_flood_is_logged_the_next_time(authorizer, clock, caplog):
    for number in range(LINES_PER_S):
        authorizer.denied(**USUAL | {"name": str(number)})
    authorizer.denied(**USUAL)

    clock.seconds += 1
    authorizer.denied(**USUAL)
    assert caplog.messages[LINES_PER_S:] == [
        "denied READ on topic 't' to 'User:a' from 10.0.0.1 (1 similar lines suppressed)"
    ]


def test_a_long_name_is_cut(authorizer, caplog):
    authorizer.denied(**USUAL | {"kind": ResourceType.TRANSACTIONAL_ID, "name": "x" * 30_000})
    assert f"on transactional id '{'x' * MAX_LOGGED_NAME_LENGTH}' to" in caplog.text
