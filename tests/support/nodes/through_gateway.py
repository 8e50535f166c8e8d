"""Runs the coordinators' tests a second time, with each connection going to the node's gateway."""

from pathlib import Path
from types import SimpleNamespace

import pytest
from support.nodes import embedded

from walrusmq.broker.settings import Settings

TESTS = Path(__file__).parents[2] / "broker"
FOLDERS = ("coordination", "groups", "shares", "transactions")
HANDLERS = (
    "consumer_group_heartbeat", "delete_groups", "group_configs", "heartbeat", "join_group", "offset_commit",
    "offset_delete", "read_committed", "share_group_heartbeat", "sync_group",
)  # fmt: skip


def add_ways(metafunc: pytest.Metafunc) -> None:
    """Give a coordinator's test that uses connections the parameter ``way``, unless it is marked ``direct``."""
    path, test = metafunc.definition.path, metafunc.definition
    is_handler = path.parent == TESTS / "handlers" and path.stem.removeprefix("test_") in HANDLERS
    is_coordinators = is_handler or (path.parent.parent == TESTS and path.parent.name in FOLDERS)
    if is_coordinators and hasattr(metafunc.module, "Wire") and not test.get_closest_marker("direct"):
        marks = [pytest.mark.gateway, pytest.mark.soak if test.get_closest_marker("slow") else pytest.mark.slow]
        ways = [pytest.param("direct", id=pytest.HIDDEN_PARAM), pytest.param("gateway", marks=marks)]
        metafunc.parametrize("way", ways, indirect=True)


def use_gateways(monkeypatch: pytest.MonkeyPatch) -> None:
    """Give each node that starts a gateway, and let `Wire.to` connect to that."""
    load = Settings.load
    with_gateway = SimpleNamespace(load=lambda given: load({"gateway.listen": "127.0.0.1:0", **given}))
    monkeypatch.setattr(embedded, "Settings", with_gateway)
    monkeypatch.setattr(embedded.Wire, "to", embedded.Wire.through)
