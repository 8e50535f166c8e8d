"""The sizing table has a rate for each size of batch, and names what has limited it."""

import sys

import pytest

from benchmarks import sizing
from benchmarks.target import own_broker


@pytest.mark.parametrize(
    ("nodes", "client", "busy", "limit"),
    [
        ([0.9], 0.2, 1.2, "the node's core"),
        ([0.9], 0.2, 2.0, "other programs on the machine"),
        ([0.5, 0.5, 0.5], 0.3, 1.9, "the machine's cores"),
        ([0.4], 0.9, 1.4, "the machine's cores"),
        ([0.4], 0.2, 0.7, "waits for the machine's disk"),
    ],
)
def test_the_limit_is_what_was_used_up(nodes, client, busy, limit):
    assert sizing.name_limit(nodes, client, busy, 2) == limit


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_a_row_has_the_same_rate_in_records_and_in_bytes(monkeypatch):
    monkeypatch.setattr(sizing, "BATCHES", [(16, 1000)])
    with own_broker({}) as target:
        (row,) = sizing.rows(target, 1, 0.05)

    nodes, batch, records_per_s, mb_per_s, _ = row.replace(",", "").strip("| ").split(" | ")
    assert (nodes, batch) == ("1", "16 of 1000 bytes")
    assert 0 < float(mb_per_s) == pytest.approx(float(records_per_s) / 1000)
