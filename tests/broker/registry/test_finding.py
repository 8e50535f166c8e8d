"""Which version a request's schema matches if the stored text is another registry's, and may not even parse here."""

import json

import pytest

from walrusmq.broker.registry.call import Call
from walrusmq.broker.registry.content import Content
from walrusmq.broker.registry.errors import Code, Refused
from walrusmq.broker.registry.parsing import Parser
from walrusmq.broker.registry.records import CONFIG, schema_record, subject_record
from walrusmq.broker.registry.registering import _find
from walrusmq.broker.registry.shard import RegistryShard
from walrusmq.runtime.timing.time_slicer import TimeSlicer

BROKEN, TIGHT, LOOSE = '"Nowhere"', '["null","int"]', '[ "null", "int" ]'


@pytest.fixture
async def parser():
    parser = Parser()
    yield parser
    await parser.stop()


class LackingParser:
    async def run(self, *_):
        raise Refused(Code.STORE_FAILED, "a library is missing")


def content(text, **properties):
    return Content.of({"schema": text, "metadata": {"properties": properties}})


async def found(parser, stored, sent, **config):
    """The number of the version that matches, or the code of the refusal."""
    shard = RegistryShard()
    records = [schema_record("s", number, number, each.guid(), each) for number, each in enumerate(stored, 1)]
    for record in [*records, subject_record(CONFIG, "s", config)]:
        shard.replay(record, 0, -1)

    call = Call(shard, parser, TimeSlicer(), None, "cluster", {}, b"")
    try:
        version = await _find(call, "s", sent, shard.versions("s"))
    except Refused as refusal:
        return refusal.code
    return version and version.number


@pytest.mark.parametrize("normalize", [False, True])
@pytest.mark.parametrize(
    ("stored", "sent", "expected"),
    [
        ([BROKEN, TIGHT], BROKEN, 1),
        ([TIGHT], BROKEN, Code.INVALID_SCHEMA),
        ([TIGHT, BROKEN], LOOSE, 1),
        ([LOOSE, TIGHT], LOOSE, 1),
        ([TIGHT, LOOSE], json.dumps(["null", "int"]), 1),
        ([TIGHT], '"int"', None),
    ],
)
async def test_the_very_text_wins_even_if_it_does_not_parse_and_then_its_canonical_form(
    parser, normalize, stored, sent, expected
):
    assert await found(parser, map(content, stored), content(sent), normalize=normalize) == expected


@pytest.mark.parametrize(("normalize", "expected"), [(False, 1), (True, Code.STORE_FAILED)])
async def test_the_very_text_needs_no_parser_unless_it_is_to_be_normalized(normalize, expected):
    assert await found(LackingParser(), [content(TIGHT)], content(TIGHT), normalize=normalize) == expected


@pytest.mark.parametrize(
    ("stored", "sent", "expected"),
    [
        ([content(BROKEN, own="1", team="x")], content(BROKEN, own="1"), 1),
        ([content(TIGHT, own="1", team="x")], content(LOOSE, own="1"), 1),
        ([content(TIGHT, own="1"), content(TIGHT, own="1", team="x")], content(TIGHT, own="1"), 1),
        ([content(TIGHT, own="1"), content(TIGHT, own="1", team="x")], content(LOOSE, own="1"), 1),
        ([content(TIGHT, own="2", team="x")], content(LOOSE, own="1"), None),
        ([content(TIGHT, own="1", team="x", **{"confluent:version": "1"})], content(LOOSE, own="1"), 1),
    ],
)
async def test_metadata_matches_as_it_was_sent_or_else_with_the_subjects_defaults(parser, stored, sent, expected):
    assert await found(parser, stored, sent, defaultMetadata={"properties": {"team": "x"}}) == expected
