"""``walrusmq nodes`` and ``walrusmq node``: their output and their errors."""

import json
from collections.abc import Callable
from typing import Any

import pytest
from support.processes.broker_process import free_address

from walrusmq.cli import main
from walrusmq.protocol.messages.describe_cluster import (
    DescribeClusterBroker,
    DescribeClusterResponse,
    NodeDetails,
)
from walrusmq.testing import Broker

ANY = ("--bootstrap", "any:1")
DEAD = NodeDetails(node_id=2, host="::1", port=3, internal_host="i", internal_port=4, state="dead", is_voter=True,
                   session_age_ms=123456, version="0.1.0", segments_led=0)  # fmt: skip
JOINING = NodeDetails(node_id=3, internal_host="i", internal_port=5, state="joining")


def live(host: str = "h", port: int = 1) -> NodeDetails:
    return NodeDetails(
        node_id=1, host=host, port=port, internal_host="i", internal_port=2, state="live", is_voter=True,
        session_age_ms=70, version="0.1.0", segments_led=3, entries=1000, size_bytes=1536, copies=12,
        segments_written=4, rack="a",
    )  # fmt: skip


class Answering:
    """A fake client that returns the given responses in order."""

    def __init__(self, *answers: Any) -> None:
        self._answers = list(answers)

    def __call__(self, *_: object, **__: object) -> Answering:
        return self

    async def __aenter__(self) -> Answering:
        return self

    async def __aexit__(self, *_: object) -> None:
        assert not self._answers, "some responses were never requested"

    async def ask(self, request: Any, **_: object) -> Any:
        return self._answers.pop(0)


@pytest.fixture
def answer(monkeypatch: pytest.MonkeyPatch) -> Callable[..., None]:
    """Set the responses of the fake cluster."""
    return lambda *answers: monkeypatch.setattr("walrusmq.client.admin.admin.Admin", Answering(*answers))


def described(*details: NodeDetails, problems: tuple[str, ...] = (), controller_id: int = 1) -> DescribeClusterResponse:
    return DescribeClusterResponse(
        cluster_id="c", controller_id=controller_id, details=list(details), problems=list(problems)
    )


def test_the_table_has_a_row_per_node_and_dashes_for_unknown_values(
    capsys: pytest.CaptureFixture[str], answer: Callable[..., None]
) -> None:
    answer(described(live(), DEAD, JOINING, problems=("one thing",)))
    assert main(["nodes", *ANY]) == 0
    out, err = capsys.readouterr()
    assert out.splitlines() == [
        "ID  ROLE        STATE    HEARD    CLIENTS  NODES  VERSION  LEADS  OFFSETS  DISK     COPIES  SHARE  RACK",
        "1   controller  live     0.1 s    h:1      i:2    0.1.0    3      1000     1.5 KiB  12      100%   a",
        "2   voter       dead     123.5 s  [::1]:3  i:4    0.1.0    0      -        -        -       -      -",
        "3   learner     joining  -        -        i:5    -        -      -        -        -       -      -",
    ]
    assert err == "walrusmq nodes: one thing\n"


def test_json_has_exact_numbers_and_null_for_unknown_values(
    capsys: pytest.CaptureFixture[str], answer: Callable[..., None]
) -> None:
    answer(described(live(), JOINING, controller_id=-1))
    assert main(["nodes", "--json", *ANY]) == 0
    shown = json.loads(capsys.readouterr().out)
    assert (shown["cluster_id"], shown["controller_id"], shown["problems"]) == ("c", None, [])
    assert shown["nodes"][0] == {
        "node_id": 1, "listen": "h:1", "internal_listen": "i:2", "is_voter": True, "is_controller": False,
        "state": "live", "session_age_ms": 70, "version": "0.1.0", "segments_led": 3, "entries": 1000,
        "disk_bytes": 1536, "copies": 12, "rack": "a", "share": 1.0,
    }  # fmt: skip
    assert [shown["nodes"][1][name] for name in ("listen", "session_age_ms", "version", "entries")] == [None] * 4


def test_brokers_without_details_are_still_listed(
    capsys: pytest.CaptureFixture[str], answer: Callable[..., None]
) -> None:
    brokers = [DescribeClusterBroker(broker_id=number, host="k", port=number) for number in (4, 5)]
    answer(DescribeClusterResponse(cluster_id="c", controller_id=4, brokers=brokers))
    assert main(["nodes", *ANY]) == 0
    assert [line.split()[:5] for line in capsys.readouterr().out.splitlines()[1:]] == [
        ["4", "-", "live", "-", "k:4"],
        ["5", "-", "live", "-", "k:5"],
    ]


def test_each_unreachable_address_is_reported(capsys: pytest.CaptureFixture[str], unknown_host: str) -> None:
    nowhere = free_address()
    assert main(["nodes", "--bootstrap", f"{nowhere},{unknown_host}"]) == 1
    out, err = capsys.readouterr()
    assert out == ""
    assert err.count("\n") == 1
    assert f"{nowhere}: nothing listens there" in err
    assert f"{unknown_host}:9092: " in err


@pytest.mark.parametrize("address", ["", ":", "host:", "host:x", "host:0", "host:65536", ","])
def test_an_invalid_address_is_a_usage_error(address: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["nodes", "--bootstrap", address]) == 2
    assert "isn't an address like localhost:9092" in capsys.readouterr().err


def test_the_error_for_an_unknown_node_lists_the_known_ones(
    capsys: pytest.CaptureFixture[str], answer: Callable[..., None]
) -> None:
    answer(described(live(), DEAD))
    assert main(["node", "remove", "9", *ANY]) == 1
    assert capsys.readouterr().err == "walrusmq node remove: there is no node 9: the cluster has 1, 2\n"


def test_a_single_node_is_listed_and_cannot_be_removed(broker: Broker, capsys: pytest.CaptureFixture[str]) -> None:
    address = broker.bootstrap_servers
    assert main(["nodes", "--bootstrap", address]) == 0
    assert main(["node", "remove", "1", "--bootstrap", address]) == 1
    out, err = capsys.readouterr()
    assert out.splitlines()[1].split()[:6] == ["1", "controller", "live", "0.0", "s", address]
    assert err == "walrusmq node remove: node 1 is the only voter: without it there is no cluster\n"


def test_a_setting_may_be_negative_or_have_a_unit(capsys: pytest.CaptureFixture[str]) -> None:
    with Broker() as broker:
        where = "-b", f"PLAINTEXT://{broker.bootstrap_servers},"
        assert main(["node", "set", "log.retention.bytes", "-1", *where]) == 0
        assert main(["node", "set", *where, "log.retention.ms=1h"]) == 0
        assert main(["node", "set", "log.retention.ms", "--rest", *where]) == 2
    assert capsys.readouterr().out == "set log.retention.bytes to -1\nset log.retention.ms to 3600000\n"
