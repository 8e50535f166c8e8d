"""When the page raises an alarm, and what it says."""

from types import SimpleNamespace

import pytest
from support.metadata.made_up_images import image_with

from walrusmq.broker.handlers.cluster_view.replica_counts import count_replicas
from walrusmq.broker.handlers.cluster_view.replica_details import add_replicas
from walrusmq.broker.overview.live_findings import FAILOVER_S, Health
from walrusmq.broker.placement.survey import Survey
from walrusmq.broker.security.authorizer import UNRESTRICTED
from walrusmq.broker.settings import Settings
from walrusmq.consensus.raft.types import NOBODY
from walrusmq.findings.finding import Verdict
from walrusmq.protocol.messages.describe_cluster import DescribeClusterResponse, NodeDetails
from walrusmq.runtime.timing.time_slicer import TimeSlicer, run_to_end
from walrusmq.segments.log_config import LogConfig


async def problems_at(times_s, health, image, *, silent=(), controller=2):
    states = {node.id: "live" if node.is_live else "dead" for node in image.nodes.values()}
    states |= dict.fromkeys(silent, "silent")
    details = [NodeDetails(node_id=node_id, state=state, is_voter=True) for node_id, state in states.items()]
    cluster = DescribeClusterResponse(controller_id=controller, details=details)

    for now_s in times_s:
        counts = run_to_end(count_replicas(health.reachable(), lambda _: LogConfig()))
        await add_replicas(
            cluster,
            counts,
            Survey(),
            SimpleNamespace(image=image, slicer=TimeSlicer(), settings=Settings()),
            UNRESTRICTED,
        )
        health.update(cluster, silent, now_s)

    return [finding.what for finding in health.findings if finding.verdict is Verdict.BAD]


@pytest.mark.parametrize(
    ("facts", "silent", "controller", "what"),
    [
        ({"dead": [1]}, (), 2, "1 partition can't be written, and 1 segment can't be read, in t"),
        ({}, (), NOBODY, "the cluster has no controller, and takes no records without one"),
        ({"sealed": [(1, 2)]}, (1, 2), NOBODY, "1 partition can't be written, and 2 segments can't be read, in t"),
    ],
)
async def test_what_a_failover_mends_is_a_problem_only_if_it_lasts(facts, silent, controller, what):
    image = image_with(**facts)
    health = Health(image)

    assert await problems_at([0, FAILOVER_S - 0.1], health, image, silent=silent, controller=controller) == []
    assert health.is_failing_over

    assert what in await problems_at([FAILOVER_S, FAILOVER_S + 1], health, image, silent=silent, controller=controller)
    assert not health.is_failing_over


async def test_each_failover_gets_its_own_time():
    image = image_with()
    health = Health(image)
    for now_s, silent in enumerate([[1], []] * 5):
        assert await problems_at([now_s], health, image, silent=silent) == []


@pytest.mark.parametrize(
    ("facts", "what"),
    [
        ({"members": (2, 3), "sealed": [(1,), (1,), (1, 2)]}, "2 segments can't be read, in t"),
        ({"wiped": [2, 3]}, "1 partition can't be written, and 1 segment can't be read, in t"),
        ({"members": (3,), "dead": [1, 2]}, "1 partition can't be written, in t"),
    ],
)
async def test_what_waits_for_a_dead_node_is_a_problem_at_once(facts, what):
    image = image_with(**{"dead": [1]} | facts)
    problems = await problems_at([0], Health(image), image)
    assert problems[problems.index(what) + 1].startswith("node 1 is dead")


async def test_missing_replicas_are_only_a_warning():
    image = image_with((1, 2), [(1, 2)] * 20)
    health = Health(image)
    assert await problems_at([0, 100], health, image) == []
    assert health.findings[0].what.startswith("copies are missing for 1 partition and 20 sealed segments")
