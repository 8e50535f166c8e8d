"""Which quota applies to a client, and how long it must pause."""

import pytest

from walrusmq.broker.metadata.quotas import DEFAULT, Entity, Quotas
from walrusmq.broker.security import meters
from walrusmq.broker.security.meters import CONSUMER_BYTE_RATE, Meters, Quota, find_quota
from walrusmq.broker.security.meters import PRODUCER_BYTE_RATE as RATE

#: In Kafka's order.
ORDER = [
    ("u", "c"), ("u", DEFAULT), ("u", None), (DEFAULT, "c"), (DEFAULT, DEFAULT), (DEFAULT, None), (None, "c"),
    (None, DEFAULT),
]  # fmt: skip


def test_the_most_specific_quota_applies() -> None:
    quotas: Quotas = {Entity(*entity): {RATE: float(place)} for place, entity in enumerate(ORDER, 1)}
    assert find_quota(quotas, CONSUMER_BYTE_RATE, "u", "c") is None
    for place, entity in enumerate(ORDER, 1):
        found = find_quota(quotas, RATE, "u", "c")
        assert found is not None
        assert found.bytes_per_s == place
        del quotas[Entity(*entity)]
    assert find_quota(quotas, RATE, "u", "c") is None


@pytest.mark.parametrize(("user", "client_id"), ORDER)
def test_clients_share_a_quota_only_if_it_ignores_where_they_differ(user: str | None, client_id: str | None) -> None:
    quotas: Quotas = {Entity(user, client_id): {RATE: 1.0}}
    own = find_quota(quotas, RATE, "u", "c")
    assert (find_quota(quotas, RATE, "other", "c") == own) == (user is None)
    assert (find_quota(quotas, RATE, "u", "other") == own) == (client_id is None)


def test_producing_uses_up_none_of_an_equal_quota_for_fetching() -> None:
    quotas: Quotas = {Entity("u", None): {RATE: 1000.0, CONSUMER_BYTE_RATE: 1000.0}}
    producing = find_quota(quotas, RATE, "u", "c")
    fetching = find_quota(quotas, CONSUMER_BYTE_RATE, "u", "c")
    assert producing is not None
    assert fetching is not None

    measured = Meters()
    assert measured.charge(producing, 5000, 0) == 4
    assert measured.charge(fetching, 1000, 0) == 0


def test_a_client_that_obeys_its_pauses_gets_its_quota_and_one_second_more() -> None:
    measured, quota, now_s = Meters(), Quota(1000, 1), 50.0
    for _ in range(100):
        now_s += measured.charge(quota, 300, now_s)
    assert now_s - 50 == pytest.approx(29)
    assert measured.charge(quota, 1500, now_s + 3600) == pytest.approx(0.5)  # idle time isn't saved up


def test_the_meter_that_was_used_longest_ago_makes_room(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(meters, "MAX_METERS", 3)
    measured, busy = Meters(), Quota(1, -1)
    for number in range(20):
        measured.charge(busy, 1, 0)
        measured.charge(Quota(1, number), 1, 0)
    assert (len(measured), measured.pause_s(busy, 0)) == (3, 19)


def test_a_more_specific_entity_hides_only_the_limits_that_it_has() -> None:
    quotas: Quotas = {Entity("u", "c"): {CONSUMER_BYTE_RATE: 1.0}, Entity(None, DEFAULT): {RATE: 2.0}}
    assert find_quota(quotas, RATE, "u", "c").bytes_per_s == 2


def test_a_changed_limit_forgives_the_debt_of_the_old_one() -> None:
    old, new = (find_quota({Entity("u", None): {RATE: limit}}, RATE, "u", "c") for limit in (1.0, 1000.0))
    measured = Meters()
    assert measured.charge(old, 5000, 0) == 4999
    assert measured.charge(new, 1000, 0) == 0


def test_a_user_shares_no_meter_with_a_client_id_of_the_same_name() -> None:
    quotas: Quotas = {Entity("x", None): {RATE: 1.0}, Entity(None, "x"): {RATE: 1.0}}
    assert find_quota(quotas, RATE, "x", "c") != find_quota(quotas, RATE, "u", "x")


def test_a_pause_runs_down_to_zero() -> None:
    measured, quota = Meters(), Quota(10, 1)
    assert measured.pause_s(quota, 50) == 0
    assert measured.charge(quota, 1, 50) == 0

    measured.charge(quota, 49, 50)
    assert [measured.pause_s(quota, now_s) for now_s in (50, 53, 54, 99)] == pytest.approx([4, 1, 0, 0])
