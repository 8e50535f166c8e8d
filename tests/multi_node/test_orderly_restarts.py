"""Graceful shutdowns: the other nodes know immediately, a new controller takes over, and commands barely wait."""

from contextlib import AbstractContextManager
from pathlib import Path

import pytest
from support.clients.metadata_callers import Callers
from support.processes.broker_process import installed_command
from support.processes.clusters import ClusterOfProcesses, cluster
from support.processes.patient_nodes import patient_cluster
from support.waiting import PATIENCE_S, eventually

pytestmark = pytest.mark.slow

SHORTEST_ELECTION_S = 0.6


def stop_in_time(nodes: ClusterOfProcesses, node_id: int) -> None:
    """A stop that runs into its time limit ends with code 1."""
    assert nodes.nodes[node_id].stop() == 0, nodes.nodes[node_id].log_text()


def no_complaints(nodes: ClusterOfProcesses) -> None:
    for node in nodes.nodes.values():
        assert "Traceback" not in node.log_text()
        assert "declaring node" not in node.log_text()
        assert "declared this node dead" not in node.log_text()


def longest_gap_in_a_rolling_restart_s(running: AbstractContextManager[ClusterOfProcesses]) -> float:
    with running as nodes:
        eventually(lambda: nodes.voters(1) == {1, 2, 3})
        controllers, gaps_s = [], []
        for node_id in [1, 2, 3]:
            controllers.append(nodes.controller(node_id))
            others = [nodes.nodes[other].bootstrap for other in nodes.nodes if other != node_id]
            with Callers(others, prefix=f"restart-{len(controllers)}") as callers:
                eventually(lambda: callers.done > 0)
                stop_in_time(nodes, node_id)
                nodes.nodes[node_id].start()
            assert callers.failures == []
            gaps_s.append(callers.longest_gap_s)
        assert len(set(controllers)) > 1
        no_complaints(nodes)
    return max(gaps_s)


def test_no_metadata_command_fails_in_a_rolling_restart(tmp_path: Path) -> None:
    assert longest_gap_in_a_rolling_restart_s(patient_cluster(tmp_path, 3)) < PATIENCE_S


@pytest.mark.alone
def test_a_rolling_restart_barely_delays_metadata_commands(tmp_path: Path) -> None:
    assert longest_gap_in_a_rolling_restart_s(cluster(tmp_path, 3)) < SHORTEST_ELECTION_S


def test_the_other_nodes_know_immediately_when_a_node_stops(tmp_path: Path) -> None:
    with patient_cluster(tmp_path, 3) as nodes:
        eventually(lambda: nodes.voters(1) == {1, 2, 3})
        controller = nodes.controller(1)
        rest = set(nodes.nodes) - {controller}
        stop_in_time(nodes, controller)
        assert all(set(nodes.metadata(node_id).brokers) == rest for node_id in rest)
        assert nodes.controller(min(rest)) in rest
        nodes.nodes[controller].start()
        eventually(lambda: all(set(nodes.metadata(node_id).brokers) == set(nodes.nodes) for node_id in nodes.nodes))
        no_complaints(nodes)


@pytest.mark.parametrize("has_real_limit", [False, pytest.param(True, marks=pytest.mark.soak)])
def test_a_node_stops_in_time_when_all_its_peers_are_down(tmp_path: Path, has_real_limit: bool) -> None:
    with cluster(tmp_path, 3, installed_command() if has_real_limit else None) as nodes:
        eventually(lambda: nodes.voters(1) == {1, 2, 3})
        controller = nodes.controller(1)
        for node_id in set(nodes.nodes) - {controller}:
            nodes.nodes[node_id].kill()
        stop_in_time(nodes, controller)
        for node in nodes.nodes.values():
            node.launch()
        for node in nodes.nodes.values():
            node.wait_ready()
        for node_id in nodes.nodes:  # the last node has no peers left
            stop_in_time(nodes, node_id)
