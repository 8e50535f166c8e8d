"""How a batch is checked and converted before it is appended."""

import random
import struct
import sys
from collections.abc import Sequence
from dataclasses import replace

import pytest
from support.segments.segment_stores import NOW_MS, batch

from walrusmq.protocol.errors import CorruptMessage, InvalidRecord, InvalidTimestamp, KafkaError, MessageTooLarge
from walrusmq.protocol.records.batch import NO_TIMESTAMP, Producer, Record, decode_batch, encode_batch
from walrusmq.protocol.records.compression import Codec, CodecMissing
from walrusmq.protocol.records.header import (
    HEADER_BYTES,
    LOG_APPEND_TIME,
    TRANSACTIONAL,
    check_batch,
    set_max_timestamp,
)
from walrusmq.protocol.records.record_bytes import pack, unpack
from walrusmq.segments.leader import preparation
from walrusmq.segments.leader.preparation import (
    MAX_REPORTED_FAULTS,
    RecordsWithoutKey,
    TimestampsOutOfRange,
    is_out_of_time,
    needs_preparation,
    prepare_batch,
    prepare_small_batch,
)
from walrusmq.segments.log_config import Compaction, LogConfig, TimestampType

KEYED = LogConfig(compaction=Compaction())


def of_keys(*keys: bytes | None, codec: Codec = Codec.NONE, timestamps: Sequence[int] | None = None) -> memoryview:
    """A batch with a record for each key."""
    times = timestamps or [NOW_MS] * len(keys)
    records = [
        Record(offset, timestamp, key, b"v" * 50)
        for offset, (key, timestamp) in enumerate(zip(keys, times, strict=True))
    ]
    return memoryview(bytearray(encode_batch(records, codec=codec)))


@pytest.mark.parametrize(
    ("config", "codec", "is_needed"),
    [
        (LogConfig(), Codec.GZIP, False),
        (LogConfig(codec=Codec.GZIP), Codec.GZIP, False),
        (LogConfig(codec=Codec.GZIP), Codec.LZ4, True),
        (LogConfig(codec=Codec.GZIP), Codec.NONE, True),
        (LogConfig(codec=Codec.NONE), Codec.NONE, False),
        (LogConfig(codec=Codec.NONE), Codec.LZ4, True),
        (LogConfig(compaction=Compaction()), Codec.NONE, True),
        (LogConfig(compaction=Compaction(), codec=Codec.LZ4), Codec.LZ4, True),
    ],
)
def test_only_compaction_and_a_different_codec_require_preparation(
    config: LogConfig, codec: Codec, is_needed: bool
) -> None:
    assert needs_preparation(of_keys(b"k", codec=codec), config) is is_needed


def test_a_truncated_batch_is_left_for_the_append_to_refuse() -> None:
    assert not needs_preparation(memoryview(b"short"), LogConfig(codec=Codec.GZIP))


def test_a_batch_is_recompressed_with_the_topics_codec() -> None:
    sent = of_keys(b"k", None, codec=Codec.LZ4)
    out = prepare_batch(sent, LogConfig(codec=Codec.ZSTD), NOW_MS)
    assert check_batch(out).codec == Codec.ZSTD
    assert decode_batch(out).records == decode_batch(sent).records


def test_a_batch_already_in_the_topics_codec_is_unchanged() -> None:
    sent = of_keys(b"k", codec=Codec.ZSTD)
    assert bytes(prepare_batch(sent, LogConfig(codec=Codec.ZSTD, compaction=Compaction()), NOW_MS)) == bytes(sent)


def test_records_without_a_key_are_listed_in_the_error() -> None:
    with pytest.raises(RecordsWithoutKey) as caught:
        prepare_batch(of_keys(None, b"k", None, b"", codec=Codec.GZIP), KEYED, NOW_MS)
    assert isinstance(caught.value, InvalidRecord)
    assert list(caught.value.faults) == [0, 2]


def test_an_empty_key_is_a_key() -> None:
    assert prepare_batch(of_keys(b""), KEYED, NOW_MS)


def test_timestamp_errors_take_precedence_over_key_errors_and_both_are_listed() -> None:
    config = LogConfig(compaction=Compaction(), timestamp_before_max_ms=1000, timestamp_after_max_ms=1000)
    times = [NOW_MS - 1001, NOW_MS, NOW_MS + 1001, NOW_MS]
    with pytest.raises(TimestampsOutOfRange) as caught:
        prepare_batch(of_keys(b"k", None, None, b"k", timestamps=times), config, NOW_MS)
    assert isinstance(caught.value, InvalidTimestamp)
    assert sorted(caught.value.faults) == [0, 1, 2]
    assert "key" in caught.value.faults[2]
    assert str(NOW_MS - 1001) in caught.value.faults[0]


@pytest.mark.parametrize(
    "config",
    [
        LogConfig(codec=Codec.GZIP, timestamp_type=TimestampType.LOG_APPEND_TIME, timestamp_before_max_ms=1),
        LogConfig(codec=Codec.GZIP, timestamp_before_max_ms=1),
    ],
)
def test_timestamps_are_not_checked_if_the_broker_sets_them_or_they_are_absent(config: LogConfig) -> None:
    timestamp = 0 if config.timestamp_type is TimestampType.LOG_APPEND_TIME else NO_TIMESTAMP
    assert prepare_batch(of_keys(b"k", timestamps=[timestamp]), config, NOW_MS)


def test_the_error_for_timestamps_names_the_records() -> None:
    config = LogConfig(timestamp_before_max_ms=1000)
    with pytest.raises(TimestampsOutOfRange) as caught:
        prepare_batch(memoryview(batch("a", "b", "c", timestamps=[NOW_MS, 5, NOW_MS - 1000])), config, NOW_MS)
    assert list(caught.value.faults) == [1]


def test_the_size_limit_applies_before_and_after_recompression() -> None:
    large = of_keys(*[b"k"] * 10)
    config = LogConfig(codec=Codec.GZIP, max_message_bytes=len(large) - 1)
    with pytest.raises(MessageTooLarge):
        prepare_batch(large, config, NOW_MS)
    small = of_keys(*[b"k"] * 10, codec=Codec.GZIP)
    assert len(small) < 300
    with pytest.raises(MessageTooLarge):
        prepare_batch(small, LogConfig(codec=Codec.NONE, max_message_bytes=300), NOW_MS)


def test_a_batch_is_checked_before_it_is_unpacked() -> None:
    broken = of_keys(b"k", codec=Codec.GZIP)
    struct.pack_into(">I", broken, 17, 0)
    with pytest.raises(CorruptMessage):
        prepare_batch(broken, KEYED, NOW_MS)


@pytest.mark.parametrize("number", [b"\x0a", b"\5"])
def test_a_record_that_is_numbered_wrongly_is_refused(number: bytes) -> None:
    header, _ = unpack(of_keys(b"k"))
    wrong = pack(header, b"\x0e\0\0" + number + b"\2k\1\0", Codec.GZIP)
    with pytest.raises(InvalidRecord, match="number"):
        prepare_batch(memoryview(wrong), KEYED, NOW_MS)


def test_the_max_timestamp_in_the_header_is_corrected_from_the_records() -> None:
    batch = of_keys(b"k", b"l", timestamps=[NOW_MS - 5, NOW_MS - 9])
    set_max_timestamp(batch, NOW_MS + 60_000)
    assert check_batch(prepare_batch(batch, KEYED, NOW_MS)).max_timestamp == NOW_MS - 5


def test_an_error_lists_the_first_faulty_records_and_counts_them_all() -> None:
    with pytest.raises(RecordsWithoutKey, match="5000 records") as caught:
        prepare_batch(of_keys(*[None] * 5000), KEYED, NOW_MS)
    assert list(caught.value.faults) == list(range(MAX_REPORTED_FAULTS))


@pytest.mark.parametrize("seed", range(3))
def test_a_batch_gets_the_same_answer_with_and_without_the_quick_checks(seed, monkeypatch):
    def answer(prepare):
        try:
            prepared = prepare(memoryview(bytearray(sent)), config, NOW_MS)
        except KafkaError as error:
            return type(error), str(error), getattr(error, "faults", None)
        return prepared and bytes(prepared)

    chance = random.Random(seed)
    times = [NOW_MS] * 12 + [NOW_MS + delta for delta in (-1001, -1000, 1000, 1001)] + [-1, -2, 2**63 - 1, -(2**63)]
    on_the_loop = 0
    for _ in range(700):
        keys = chance.choices([b"k", b"", None], [8, 1, 1], k=chance.randint(1, 3))
        sent = of_keys(*keys, codec=chance.choice(list(Codec)), timestamps=chance.choices(times, k=len(keys)))
        set_max_timestamp(sent, chance.choice(times))
        config = LogConfig(
            compaction=chance.choice([None, Compaction()]),
            codec=chance.choice([None, Codec.NONE, Codec.LZ4, Codec.GZIP]),
            timestamp_type=chance.choice(list(TimestampType)),
            timestamp_before_max_ms=chance.choice([1000, 2**63 - 1]),
            timestamp_after_max_ms=chance.choice([1000, 2**63 - 1]),
            max_message_bytes=chance.choice([150, 1000, 1000]),
        )
        with monkeypatch.context() as patched:
            patched.setattr(preparation, "skim", lambda *_: None)
            expected = answer(prepare_batch)

        assert answer(prepare_batch) == expected
        if (quick := answer(prepare_small_batch)) is not None:
            assert quick == expected
            on_the_loop += 1
    assert on_the_loop > 100


@pytest.mark.parametrize("codec", list(Codec))
def test_a_batch_that_is_large_once_unpacked_is_left_to_a_thread(codec):
    assert prepare_small_batch(of_keys(b"k", codec=codec), KEYED, NOW_MS)
    for keys in [bytes(preparation.MAX_SMALL_BYTES)], [b"k"] * (preparation.MAX_SMALL_RECORDS + 1):
        assert prepare_small_batch(of_keys(*keys, codec=codec), KEYED, NOW_MS) is None


@pytest.mark.parametrize("codec", [Codec.NONE, Codec.LZ4])
def test_a_limit_on_age_applies_to_each_record(codec: Codec) -> None:
    config = LogConfig(timestamp_before_max_ms=1000)
    stale_inside = of_keys(b"a", b"b", b"c", codec=codec, timestamps=[NOW_MS, NOW_MS - 1001, NOW_MS])
    assert needs_preparation(stale_inside, config)
    with pytest.raises(InvalidTimestamp):
        prepare_batch(stale_inside, config, NOW_MS)

    assert not LogConfig().inspects_records
    assert not LogConfig(timestamp_before_max_ms=1000, timestamp_type=TimestampType.LOG_APPEND_TIME).inspects_records


def test_a_limit_on_age_does_not_need_the_codecs_extra(monkeypatch) -> None:
    packed = of_keys(b"a", codec=Codec.SNAPPY)
    monkeypatch.setitem(sys.modules, "cramjam", None)
    assert prepare_batch(packed, LogConfig(timestamp_before_max_ms=1000), NOW_MS) is packed


@pytest.mark.parametrize(
    ("times", "is_out"),
    [([-10, 20], False), ([-11, 0], True), ([0, 21], True), ([NO_TIMESTAMP - NOW_MS, 0], False)],
)
def test_a_header_is_out_of_time_by_its_first_or_its_largest_timestamp(times: list[int], is_out: bool) -> None:
    config = LogConfig(timestamp_before_max_ms=10, timestamp_after_max_ms=20)
    sent = of_keys(b"k", b"l", timestamps=[NOW_MS + each for each in times])

    assert is_out_of_time(sent, config, NOW_MS) == is_out_of_time(sent[:HEADER_BYTES], config, NOW_MS) == is_out
    assert not is_out_of_time(sent[: HEADER_BYTES - 1], config, NOW_MS)
    assert not is_out_of_time(sent, replace(config, timestamp_type=TimestampType.LOG_APPEND_TIME), NOW_MS)


def test_the_nodes_own_batches_and_those_without_records_need_no_preparation() -> None:
    assert not needs_preparation(of_keys(None), replace(KEYED, is_reserved=True))
    assert not needs_preparation(of_keys(None)[:HEADER_BYTES], KEYED)


@pytest.mark.parametrize(
    ("codec", "limit"),
    [(Codec.NONE, "MAX_SMALL_BYTES"), (Codec.GZIP, "MAX_SLOW_CODEC_BYTES"), (Codec.LZ4, "MAX_SMALL_RECORDS")],
)
def test_a_batch_on_a_limit_is_still_small(monkeypatch, codec: Codec, limit: str) -> None:
    sent = of_keys(b"k", b"l", codec=codec)
    size = 2 if limit == "MAX_SMALL_RECORDS" else len(sent)
    config = replace(KEYED, codec=codec, max_message_bytes=len(sent))

    for allowed in size, size - 1:
        monkeypatch.setattr(preparation, limit, allowed)
        assert (prepare_small_batch(sent, config, NOW_MS) is sent) == (allowed == size)


def test_a_recompressed_batch_keeps_its_producer_and_flags_and_gets_its_true_largest_timestamp() -> None:
    flags = TRANSACTIONAL | LOG_APPEND_TIME
    records = [Record(0, NOW_MS - 1, b"k", b"v")]
    sent = encode_batch(records, producer=Producer(7, 1, 2), flags=flags, max_timestamp=NOW_MS)

    header = check_batch(prepare_batch(memoryview(bytearray(sent)), LogConfig(codec=Codec.GZIP), NOW_MS))

    assert (header.attributes, header.producer_id, header.max_timestamp) == (flags | Codec.GZIP, 7, NOW_MS - 1)


@pytest.mark.parametrize("config", [KEYED, LogConfig(codec=Codec.GZIP)])
def test_keys_and_another_codec_cannot_do_without_the_batchs_codec(monkeypatch, config: LogConfig) -> None:
    packed = of_keys(b"a", codec=Codec.SNAPPY)
    monkeypatch.setitem(sys.modules, "cramjam", None)

    with pytest.raises(CodecMissing):
        prepare_batch(packed, config, NOW_MS)
    assert prepare_batch(packed, LogConfig(codec=Codec.SNAPPY, timestamp_before_max_ms=0), NOW_MS) is packed
