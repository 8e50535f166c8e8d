"""Times as people type them."""

from datetime import UTC, datetime, timedelta

import pytest

from walrusmq.cli.parsing.moments import EPOCH, parse_moment

NOW = datetime(2026, 1, 31, 12, 0).astimezone()


@pytest.mark.parametrize(
    ("texts", "moment"),
    [
        (
            ["1h30m", "90min", "1.5H", "1h 30m", "90 minutes ago", "-90m", "10:30", "today 10:30"],
            NOW - timedelta(hours=1.5),
        ),
        (["7d", "1w", " 2026-01-24 12:00\r"], NOW - timedelta(7)),
        (["21:00", "21:00:00", "yesterday 21:00"], NOW - timedelta(hours=15)),
        (["9:00"], NOW - timedelta(hours=3)),
        (["Yesterday", "2026-01-30", "20260130"], NOW - timedelta(hours=36)),
        (["now", "0s"], NOW),
        (
            ["1700101012000", "1700101012", "2023-11-16t02:16:52z", "2023-11-16 02:16:52 UTC"],
            datetime.fromtimestamp(1700101012, UTC),
        ),
        (["0", "9999w", "1950-01-01"], EPOCH),
    ],
)
def test_times_mean_what_they_seem_to(texts: list[str], moment: datetime) -> None:
    assert {text: parse_moment(text, NOW) for text in texts} == dict.fromkeys(texts, moment)


@pytest.mark.parametrize(
    ("text", "cause"),
    [("10", "needs a unit"), ("1M", "minutes or months"), ("01/02/2026", "order of day and month")]
    + [(text, "isn't a time like") for text in ("", "25:00", "9" * 50 + "w", "--5m")]
    + [pytest.param("1" * 100_000, "isn't a time like", id="huge")],
)
def test_other_text_is_refused_with_the_cause(text: str, cause: str) -> None:
    with pytest.raises(ValueError, match=cause):
        parse_moment(text)
