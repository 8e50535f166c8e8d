"""When a client whose requests are forwarded counts as busy."""

import pytest

from walrusmq.broker.forwarding.forwarded_rate import BUSY_BYTES, BUSY_S, ForwardedRate


@pytest.mark.parametrize(
    "timeline",
    [
        [(0, BUSY_BYTES, False), (1, 1, True)],
        [(0, BUSY_BYTES, False), (1.5, BUSY_BYTES, False), (2.5, 1, True)],
        [(0, 1, False), (0.5, BUSY_BYTES, True), (1.25, 0, True), (1.5, 0, False)],
    ],
    ids=["one byte too many", "each period counts alone", "it lasts for a period"],
)
def test_a_client_is_busy_for_a_period_after_too_many_bytes_in_one(timeline):
    rate = ForwardedRate()

    found = [rate.add(size_bytes, periods * BUSY_S) for periods, size_bytes, _ in timeline]

    assert found == [is_busy for *_, is_busy in timeline]
