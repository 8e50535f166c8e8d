"""Which return of a consumer shows that a referral was in vain."""

import pytest

from walrusmq.broker.handlers.records import referral_backoff
from walrusmq.broker.handlers.records.referral_backoff import FIRST_PAUSE_S, Referrals

HERE = (b"t", 0)


@pytest.mark.parametrize(
    "returns",
    [
        [(6, 2, True), (6, 2, False)],
        [(5, 3, True), (5, 3, False)],
        [(5, 2, False), (9, 2, False), (9, 3, True)],
    ],
    ids=["it has read there", "another node", "reading here ends no pause"],
)
def test_a_consumer_is_referred_again_at_once_if_it_has_read_there_or_the_node_is_another(returns):
    referrals = Referrals()
    assert referrals.admit(HERE, 5, 2, 0.0)

    found = [referrals.admit(HERE, offset, node_id, 0.0) for offset, node_id, _ in returns]

    assert found == [is_referred for *_, is_referred in returns]


def test_progress_on_the_other_node_makes_the_next_pause_short_again():
    referrals = Referrals()
    timeline = [(0, 5), (0, 5), (1, 5), (1, 6), (1, 6), (2, 6)]

    found = [referrals.admit(HERE, offset, 2, pauses * FIRST_PAUSE_S) for pauses, offset in timeline]

    assert found == [True, False, True, True, False, True]


def test_the_oldest_partition_is_forgotten_for_a_new_one(monkeypatch):
    monkeypatch.setattr(referral_backoff, "MAX_REFERRALS", 2)
    referrals = Referrals()

    found = [referrals.admit((b"t", index), 5, 2, 0.0) for index in (0, 1, 0, 1, 2, 1, 0)]

    assert found == [True, True, False, False, True, False, True]
