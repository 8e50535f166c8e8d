"""The keys of the objects in the store, and which of them the metadata may refer to."""

import pytest
from support.metadata.image_commands import topic_id

from walrusmq.broker.metadata.store_claim import StoreClaim, begun_at, segment_in, segment_key, tail_key


@pytest.mark.parametrize(("make_key", "kind"), [(segment_key, "segments"), (tail_key, "tails")])
def test_a_key_names_its_segment_and_when_its_upload_began(make_key, kind):
    key = make_key("a-b", topic_id(255), 3, 42, 7, 900, "x")

    assert key == f"a-b/{kind}/{'0' * 30}ff-3/0000000042-7-900-x"
    assert (segment_in(key), begun_at(key)) == ((topic_id(255), 3, 42), 900)


@pytest.mark.parametrize(
    ("folder", "key", "is_admitted"),
    [
        ("a", "a/1-0-5-x", True),
        ("a", f"a/1-0-{'9' * 18}-x", True),
        ("a", f"a/1-0-{'9' * 19}-x", False),
        ("a", "a/1-0-4-x", False),
        ("a", "a/1-0-5", False),
        ("a", "a/1-0-5-x-y", False),
        ("a", "a/1-0-x-5", False),
        ("a", "a/1-0-\N{ARABIC-INDIC DIGIT NINE}-x", False),
        ("a", "ab/1-0-5-x", False),
        ("", "/1-0-5-x", False),
    ],
)
def test_only_an_upload_into_the_clusters_folder_since_the_cutoff_is_admitted(folder, key, is_admitted):
    assert StoreClaim(folder=folder, cutoff_index=5).admits(key) == is_admitted
    assert not StoreClaim(folder="a").admits("a/other")
