"""Values mean what they seem to, or the error names the cause."""

import pytest

from walrusmq.broker.settings.topic_configs import plain_config
from walrusmq.broker.settings.typed_values import parse_duration, parse_size


@pytest.mark.parametrize(
    ("parse", "meanings"),
    [
        (parse_duration, {"7d": 604_800_000, "10 s": 10_000, "1h30m": 5_400_000, "1h 30 min": 5_400_000, "-1": -1}),
        (parse_duration, {"10min": 600_000, "1H": 3_600_000, "3_600_000": 3_600_000, "1.5s": 1500, "5MS": 5}),
        (parse_size, {"1GB": 10**9, "1 GiB": 1 << 30, "512k": 512 << 10, "1.5Mi": 3 << 19, "7 bytes": 7, "1e3": 1000}),
    ],
)
def test_typed_forms_have_their_usual_meaning(parse, meanings):
    assert {text: parse(text) for text in meanings} == meanings


@pytest.mark.parametrize("parse", [parse_duration, parse_size])
@pytest.mark.parametrize("text", ["", "s", "1h30", "-1d", "1.5", "inf", "nan", "1e999", "٣", "1__0", "9" * 5000])
def test_other_text_is_refused(parse, text):
    with pytest.raises(ValueError, match=r"isn't|looks like"):
        parse(text)


@pytest.mark.parametrize(
    ("name", "typed", "plain"),
    [
        ("retention.ms", "7d", "604800000"),
        ("retention.ms", "forever", "-1"),
        ("log.retention.bytes", "1GB", "1000000000"),
        ("log.retention.hours", "2d", "48"),
        ("offsets.retention.minutes", "1d", "1440"),
        ("segment.copy.bytes.per.second", "10MB/s", "10000000"),
        ("flush.messages", "10_000", "10000"),
        ("compression.type", "none", "uncompressed"),
        ("compression.type", "brotli", "brotli"),
        ("message.timestamp.type", "logappendtime", "LogAppendTime"),
        ("cleanup.policy", "[Compact, delete,]", "compact,delete"),
        ("walrus.rotation", "false", "off"),
        ("remote.storage.enable", "no", "false"),
        *(("node.draining", typed, "true") for typed in ("yes", "ON", "1")),
        *(("node.draining", typed, "false") for typed in ("False", " 0\r", "off")),
        ("num.partitions", "+3", "3"),
        ("num.partitions", "2.0", "2"),
        ("log.level", "WARN", "warning"),
        ("some.plugin.name", "yes", "yes"),
    ],
)
def test_a_config_gets_kafkas_plain_form(name, typed, plain):
    assert plain_config(name, typed) == plain


@pytest.mark.parametrize(
    ("name", "typed", "cause"),
    [
        ("retention.ms", "1M", "minutes or months"),
        ("retention.ms", "1GB", "a duration looks like"),
        ("retention.bytes", "7d", "a size looks like"),
        ("retention.bytes", "1,5GB", "thousands or decimals"),
        ("flush.messages", "10.000", "thousands or decimals"),
        ("offsets.retention.minutes", "90s", "whole number of minutes"),
    ],
)
def test_an_unclear_value_is_refused_with_the_cause(name, typed, cause):
    with pytest.raises(ValueError, match=f"{name} can't be '{typed}': .*{cause}"):
        plain_config(name, typed)
