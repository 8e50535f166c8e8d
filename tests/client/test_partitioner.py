import pytest
from hypothesis import given
from hypothesis import strategies as st

from walrusmq.client.partitioner import HASHES, hash_ahead, murmur2, partition_for


@pytest.mark.parametrize(
    ("key", "hashed"),
    [
        (b"21", -973932308),
        (b"foobar", -790332482),
        (b"a-little-bit-long-string", -985981536),
        (b"a-little-bit-longer-string", -1486304829),
        (b"lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8", -58897971),
        (b"abc", 479470107),
    ],
)
def test_the_hash_matches_the_java_client(key: bytes, hashed: int) -> None:
    assert murmur2(key) == hashed & 0xFFFF_FFFF


@given(st.integers(1, 40).flatmap(lambda size: st.lists(st.binary(min_size=size, max_size=size + 1), min_size=20)))
def test_keys_that_are_hashed_together_get_the_same_partitions_as_alone(keys):
    HASHES.clear()
    hash_ahead([None, b"", *keys])
    assert [partition_for(key, 1009) for key in keys] == [(murmur2(key) & 0x7FFF_FFFF) % 1009 for key in keys]
