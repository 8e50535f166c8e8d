import pytest

from walrusmq.runtime.text.iso_durations import MAX_DURATION_MS, parse_iso_duration_ms


@pytest.mark.parametrize(
    ("text", "duration_ms"),
    [("P1DT2H3M4.5S", 93_784_500), ("pt1,5s", 1500), ("PT1.5H", 5_400_000), (f"P{'9' * 400}D", MAX_DURATION_MS)],
)
def test_a_duration_is_read(text, duration_ms):
    assert parse_iso_duration_ms(text) == duration_ms


@pytest.mark.parametrize("text", ["", "P", "PT", "P1DT", "P1M", "PT1", "-PT1S", "1h"])
def test_other_text_is_no_duration(text):
    assert parse_iso_duration_ms(text) is None
