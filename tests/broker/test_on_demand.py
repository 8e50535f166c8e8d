"""Parts that start on their first use."""

import pytest

from walrusmq.broker.on_demand import OnDemand


def test_a_part_starts_once_and_only_when_it_is_called_for() -> None:
    part: OnDemand[list[int]] = OnDemand(list)
    assert part.started is None

    first = part()
    assert part() is first, "even though an empty list is false"
    assert part.started is first


def test_a_failed_start_is_tried_again() -> None:
    waiting: list[str] = []
    part = OnDemand(waiting.pop)
    with pytest.raises(IndexError):
        part()

    waiting.append("ready")
    assert part() == "ready"
