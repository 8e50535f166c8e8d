"""Test processes don't share ports."""

import subprocess
import sys
from pathlib import Path

import pytest
from support.ports import BLOCK_PORTS, claim_block, own_ports

CLAIM_TWO = (
    "from support.ports import claim_block; held = claim_block(), claim_block(); print(*held[0][0], *held[1][0])"
)


def test_another_process_gets_other_ports():
    own = {next(own_ports()) for _ in range(BLOCK_PORTS)}
    block, claim = claim_block()

    with claim:
        printed = subprocess.check_output([sys.executable, "-c", CLAIM_TWO], cwd=Path(__file__).parent, text=True)

    others = set(map(int, printed.split()))
    assert len(own | others | set(block)) == 4 * BLOCK_PORTS


def test_a_claimed_block_is_refused_even_if_it_is_the_only_one(monkeypatch):
    block, claim = claim_block()
    monkeypatch.setattr("support.ports.PORTS", range(block.start, block.stop + 1))

    with claim, pytest.raises(AssertionError, match="use all 1 blocks"):
        claim_block()[1].close()
