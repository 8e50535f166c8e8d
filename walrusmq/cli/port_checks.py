"""Describes the authentication of each node's ports for ``walrusmq doctor``, and finds the least protected port."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from walrusmq.protocol.messages.describe_cluster import Entrance


def described_port(node_id: int, entrance: Entrance) -> str:
    """One line for a port."""
    return f"{entrance.name} of node {node_id} ({entrance.address}) lets in {entrance.who}"


def weakest_port(by_node: Mapping[int, Sequence[Entrance]]) -> tuple[str, str] | None:
    """Describe the most exposed port that has a warning, and give its advice. None if no port has a warning."""
    weak = [(node_id, each) for node_id, entrances in by_node.items() for each in entrances if each.advice]
    if not weak:
        return None
    node_id, entrance = max(weak, key=lambda pair: pair[1].exposure)
    return f"the weakest port: {described_port(node_id, entrance)}", entrance.advice
