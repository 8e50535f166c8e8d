"""A program written against the last release keeps working, or the changelog has its upgrade step."""

import asyncio
import json
import tomllib
from pathlib import Path

import pytest
from support.nodes.embedded import Wire, create_topic, running_node
from support.releases.public_interface import breaks, listing, signature
from support.releases.record_release import commit
from support.releases.released_folders import BREAKS, RELEASES

ROOT = Path(__file__).parents[2]
(RELEASED,) = (json.loads(path.read_text()) for path in RELEASES.glob("interfaces/*.json"))


def test_each_break_of_the_released_interface_has_an_upgrade_step():
    intended = tomllib.loads(BREAKS.read_text())
    found = breaks(RELEASED, listing(ROOT))
    assert found.keys() == intended.keys(), found

    steps = (ROOT / "CHANGELOG.md").read_text().split("### Upgrade steps")[1].split("\n### ")[0]
    assert [words for words in intended.values() if words not in steps] == []


def test_the_listing_has_every_kind():
    kinds = "api command default extra metric pytest python registry-route route script setting topic-config"
    assert {name.split()[0] for name in RELEASED} == set(kinds.split())


async def test_a_node_serves_the_released_routes(tmp_path):
    async def status(path):
        reader, writer = await asyncio.open_connection(*node.http_address)
        writer.write(f"GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
        line = await reader.readline()
        writer.close()
        return int(line.split()[1])

    async with running_node(tmp_path, schema_registry_listen="127.0.0.1:0") as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        await commit(wire, "g", "t", 0)
        assert await status("/no-such-page") == 404
        for path in (name.split()[1] for name in RELEASED if name.startswith("route ")):
            query = {"/members": "group=g", "/schemas": "topic=t"}.get(path, "topic=t&partition=0")
            assert await status(f"{path}?{query}") == 200, path


@pytest.mark.parametrize(
    ("now", "is_kept"),
    [
        (lambda topic, value=None, *, key=None: 0, True),
        (lambda topic, value=None, extra=1, *, key=None, more=2: 0, True),
        (lambda topic="t", value=None, key=None: 0, True),
        (lambda name, value=None, *, key=None: 0, False),
        (lambda topic, extra=1, value=None, *, key=None: 0, False),
        (lambda topic, *, value=None, key=None: 0, False),
        (lambda topic, value=b"", *, key=None: 0, False),
        (lambda topic, value=None: 0, False),
        (lambda topic, value=None, *, key=None, needed: 0, False),
    ],
)
def test_only_a_signature_that_takes_the_same_calls_is_compatible(now, is_kept):
    old = signature(lambda topic, value=None, *, key=None: 0)
    assert (not breaks({"send": old}, {"send": signature(now)})) == is_kept


def test_removals_and_changes_break_and_additions_do_not():
    old = {"api": [1, 2], "default": "1", "flag": True}
    assert breaks(old, {"api": [1, 2, 3], "default": "1", "flag": True, "new": True}) == {}
    assert len(breaks(old, {"api": [2, 3], "default": "2"})) == 3
