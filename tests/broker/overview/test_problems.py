"""When the page raises an alarm, and what it says."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
from support.metadata.made_up_images import image_with

from walrusmq.broker.handlers.cluster_view.replica_counts import count_replicas
from walrusmq.broker.overview.problems import FAILOVER_S, Health, warnings
from walrusmq.consensus.raft.types import NOBODY
from walrusmq.protocol.messages.internal.describe_activity import DescribeActivityResponse, Repair
from walrusmq.runtime.time_slicer import run_to_end
from walrusmq.segments.log_config import LogConfig


def counted(image):
    return run_to_end(count_replicas(image, lambda _: LogConfig()))


def activity(silent=(), **report):
    nodes = {3: DescribeActivityResponse(free_disk_bytes=1 << 40, **report)}
    return SimpleNamespace(silent=dict.fromkeys(silent, "it is silent"), nodes=nodes)


def problems_at(times_s, health, controller=2):
    for now_s in times_s:
        health.update(counted(health.reachable()), controller, now_s)
    return health.problems


@pytest.mark.parametrize(
    ("facts", "silent", "controller", "headline"),
    [
        ({"dead": [1]}, (), 2, "1 partition can't be written and 1 segment can't be read."),
        ({}, (), NOBODY, "There is no controller. Start the nodes that are down: the cluster needs a majority."),
        ({"sealed": [(1, 2)]}, (1, 2), NOBODY, "1 partition can't be written and 2 segments can't be read."),
    ],
)
def test_what_a_failover_mends_is_a_problem_only_if_it_lasts(facts, silent, controller, headline):
    health = Health(image_with(**facts), activity(silent))
    assert problems_at([0, FAILOVER_S - 0.1], health, controller) == []
    assert health.is_failing_over
    assert problems_at([FAILOVER_S, FAILOVER_S + 1], health, controller)[0] == headline
    assert not health.is_failing_over


def test_each_failover_gets_its_own_time():
    reports = activity([1])
    health = Health(image_with(), reports)
    for now_s, silent in enumerate([{1: ""}, {}] * 5):
        reports.silent = silent
        assert problems_at([now_s], health) == []


@pytest.mark.parametrize(
    ("facts", "headline"),
    [
        ({"members": (2, 3), "sealed": [(1,), (1,), (1, 2)]}, "2 segments can't be read."),
        ({"wiped": [2, 3]}, "1 partition can't be written and 1 segment can't be read."),
        ({"members": (3,), "dead": [1, 2]}, "1 partition can't be written."),
    ],
)
def test_what_waits_for_a_dead_node_is_a_problem_at_once(facts, headline):
    assert problems_at([0], Health(image_with(**{"dead": [1]} | facts), activity()))[:2] == [
        headline,
        "Node 1 is down. Start it again. If it is gone for good, run `walrusmq node remove 1`.",
    ]


def test_a_restart_and_its_repair_are_only_warnings():
    image, reports = image_with((1, 2), [(1, 2)] * 20), activity(problems=["starting"], repairs=[Repair()])
    assert problems_at([0, 100], Health(image, reports)) == []
    assert warnings(image, reports, counted(image), []) == [
        "Too few copies: 1 partition and 20 sealed segments (2.0 kB to copy). Repair is under way on node 3.",
        "Node 3 is starting.",
    ]
