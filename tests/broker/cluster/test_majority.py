"""Node 1 tells from the marks and its connections whether a majority stays."""

from types import SimpleNamespace

import pytest
from support.metadata.made_up_images import image_with

from walrusmq.broker.cluster.majority import Majority
from walrusmq.broker.lifecycle import Lifecycle, Phase


def verdicts(voters=3, *, dead=(), stopping=(), cut_off=(), counts_itself=True):
    """The names of the statements that hold. There are five nodes, and the first few vote."""
    image = image_with(nodes=5, dead=dead)
    for node_id in stopping:
        image.nodes[node_id].is_stopping = True

    log = SimpleNamespace(configuration=SimpleNamespace(voters=set(range(1, voters + 1))))
    proposer = SimpleNamespace(log=log)
    lifecycle = Lifecycle()
    lifecycle.advance(Phase.DRAINING if counts_itself else Phase.STOPPING)
    parts = SimpleNamespace(image=image, lifecycle=lifecycle, me=SimpleNamespace(node_id=1), proposer=proposer)
    majority = Majority(parts, lambda node_id: node_id not in cut_off)

    holding = [name for name in ("is_connected", "may_stay", "stays") if getattr(majority, name)]
    return " ".join(holding + ["is_cluster_stopping"] * majority.is_cluster_stopping())


@pytest.mark.parametrize(
    ("facts", "expected"),
    [
        ({}, "is_connected may_stay stays"),
        ({"stopping": [3, 4, 5]}, "is_connected may_stay stays"),
        ({"counts_itself": False}, "is_connected may_stay stays"),
        ({"stopping": [2, 3]}, "is_connected is_cluster_stopping"),
        ({"dead": [2], "counts_itself": False}, "is_connected is_cluster_stopping"),
        ({"dead": [2, 3]}, "is_connected"),
        ({"cut_off": [2, 3]}, "may_stay"),
        ({"cut_off": [2], "stopping": [3]}, "is_connected may_stay is_cluster_stopping"),
        ({"voters": 2, "stopping": [2]}, "is_connected is_cluster_stopping"),
        ({"voters": 4, "cut_off": [3, 4]}, "may_stay"),
        ({"voters": 5, "stopping": [4, 5]}, "is_connected may_stay stays"),
    ],
)
def test_more_than_half_of_the_voters_must_stay(facts, expected):
    assert verdicts(**facts) == expected
