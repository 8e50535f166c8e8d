"""The parameters of ``/browse`` and ``/schemas``, and how a record is cut for the page."""

import re
from dataclasses import replace

import pytest

from walrusmq.broker.record_browser.record_forms import MAX_CHARACTERS, DisplayLimits, as_text, format_record
from walrusmq.broker.record_browser.record_query import (
    MAX_NUMBER,
    MAX_PARTITIONS,
    MAX_RECORDS,
    MAX_SEARCH_CHARACTERS,
    PAGE_RECORDS,
    UNKNOWN,
    BadQuery,
    RecordQuery,
    parameters,
    wanted_versions,
)
from walrusmq.client.records import Record

NEWEST = RecordQuery(
    range(3), is_backward=True, offsets=None, time_ms=None, search=None, limit=PAGE_RECORDS, is_whole=False
)


@pytest.mark.parametrize(
    ("text", "differences"),
    [
        ("topic=t&from=newest&limit=", {}),
        ("from=oldest", {"is_backward": False}),
        ("before=5.-1", {"offsets": (5, UNKNOWN, 0)}),
        ("after=0.1.2", {"offsets": (0, 1, 2), "is_backward": False}),
        (f"offset={MAX_NUMBER}", {"offsets": (MAX_NUMBER,) * 3, "is_backward": False}),
        ("time=0", {"time_ms": 0, "is_backward": False}),
        ("partition=2&partition=1", {"partitions": range(2, 3)}),
        ("partition=0-0", {"partitions": range(1)}),
        ("partition=1-2&offset=7", {"partitions": range(1, 3), "offsets": (7, 7), "is_backward": False}),
        ("limit=1", {"limit": 1}),
        (f"limit={MAX_RECORDS}", {"limit": MAX_RECORDS}),
        ("whole=1&limit=9", {"limit": 1, "is_whole": True}),
        ("decode=1", {"decodes": True}),
    ],
)
def test_each_parameter_changes_only_its_part_of_the_query(text, differences):
    assert RecordQuery.of(parameters(text), 3) == replace(NEWEST, **differences)


@pytest.mark.parametrize(
    ("text", "complaint"),
    [
        ("z=1&y=1", "There is no parameter 'y'"),
        ("time=1&before=1", "Give only one of before and time"),
        ("partition=3", "The partition must be a whole number from 0 to 2"),
        ("partition=1-0", "The last partition must be a whole number from 1 to 2"),
        ("partition=1-3", "The last partition must be a whole number from 1 to 2"),
        ("limit=0", f"The limit must be a whole number from 1 to {MAX_RECORDS}"),
        (f"limit={MAX_RECORDS + 1}", f"The limit must be a whole number from 1 to {MAX_RECORDS}"),
        (f"offset={MAX_NUMBER + 1}", "The offset must be a whole number from 0 on"),
        (f"offset={'0' * 20}", "The offset must be a whole number from 0 on"),
        ("time=٣", "The time must be a whole number from 0 on"),
        ("after=1.-2", "The offset in 'after' must be a whole number from 0 on"),
        ("before=1.2.3.4", "The parameter 'before' has more offsets than there are partitions"),
        ("from=middle", "The parameter 'from' must be one of newest, oldest"),
        (f"find={'a' * (MAX_SEARCH_CHARACTERS + 1)}", f"A search is limited to {MAX_SEARCH_CHARACTERS} characters"),
    ],
    ids=lambda text: text[:30],
)
def test_a_wrong_parameter_is_named_with_what_it_may_be(text, complaint):
    with pytest.raises(BadQuery, match=f"^{re.escape(complaint)}$"):
        RecordQuery.of(parameters(text), 3)


def test_the_longest_search_and_the_widest_range_are_accepted():
    query = RecordQuery.of({"find": "a" * MAX_SEARCH_CHARACTERS, "partition": f"5-{4 + MAX_PARTITIONS}"}, 1000)
    assert (query.search is not None, len(query.partitions)) == (True, MAX_PARTITIONS)

    with pytest.raises(BadQuery, match="last partition"):
        RecordQuery.of({"partition": f"5-{5 + MAX_PARTITIONS}"}, 1000)


def test_versions_of_schemas_are_counted_from_one():
    assert wanted_versions({"topic": "t", "key": "1"}) == {"value": None, "key": 1}

    with pytest.raises(BadQuery, match="The value's version must be a whole number from 1 on"):
        wanted_versions({"value": "0"})
    with pytest.raises(BadQuery, match="no parameter 'limit'"):
        wanted_versions({"limit": "1"})


def test_each_part_of_a_record_is_cut_at_its_own_limit():
    headers = [("name", None), ("\udcff", b"1234"), ("left out", b"")]
    record = Record(
        topic="t", partition=1, offset=2, timestamp=3, key=b"ab", value=b"\xff\xfe\xfd\xfc", headers=headers
    )

    assert format_record(record, DisplayLimits(key_bytes=2, value_bytes=3, headers=2, header_bytes=1)) == {
        "partition": 1,
        "offset": 2,
        "time": 3,
        "key": {"size": 2, "isCut": False, "text": "ab"},
        "value": {"size": 4, "isCut": True, "hex": "fffefd"},
        "headers": [
            [{"size": 4, "isCut": True, "text": "n"}, None],
            [{"size": 1, "isCut": False, "hex": "ff"}, {"size": 4, "isCut": True, "text": "1"}],
        ],
        "headerCount": 3,
    }


@pytest.mark.parametrize("character", ["a", "🦭"])
def test_a_plain_text_is_cut_by_characters(character):
    longest = character * MAX_CHARACTERS
    assert as_text(longest.encode()) == longest
    assert as_text(f"{longest}b".encode()) == f"{longest}…"
