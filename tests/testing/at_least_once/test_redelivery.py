"""``redeliver`` gives a running group its last records again."""

import pytest
from support.clients.services import AUTO_COMMIT, running_service

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("fixture", "config"),
    [("walrus", AUTO_COMMIT), ("walrus_cluster", {"group.protocol": "consumer", **AUTO_COMMIT})],
)
def test_the_last_records_of_each_partition_come_again(request, fixture, config):
    broker = request.getfixturevalue(fixture)
    broker.create_topic("orders", partitions=3)
    with running_service(broker, lambda *_: None, config) as service:
        broker.wait_until_reading("billing")
        with pytest.raises(LookupError, match="hasn't read any record"):
            broker.redeliver("billing")
        for value, partition in ((b"a", 0), (b"b", 0), (b"c", 0), (b"d", 1)):
            broker.send("orders", value, partition=partition)
        broker.wait_for(lambda: len(service.got) == 4)
        for count, again in ((1, b"cd"), (2, b"bcd"), (None, b"abcd")):
            service.got.clear()
            assert b"".join(record.value for record in broker.redeliver("billing", count)) == again
            broker.wait_until_caught_up("billing")
            broker.wait_for(lambda: len(service.got) >= len(again))  # noqa: B023
            assert b"".join(sorted(service.got)) == again


@pytest.mark.walrus(users={"alice": "secret"})
async def test_it_needs_no_login_and_works_in_a_coroutine(walrus):
    walrus.send("orders", b"42")
    login = walrus.client_config("confluent-kafka")
    with running_service(walrus, consumer={"auto.offset.reset": "earliest", **login}, producer=login) as service:
        await walrus.redeliver_async("billing")
        await walrus.wait_until_caught_up_async()
        assert service.got == [b"42", b"42"]


def test_what_cannot_be_redelivered_is_explained(walrus):
    walrus.create_topic("orders")
    with pytest.raises(ValueError, match="count must be at least 1"):
        walrus.redeliver("billing", 0)
    with pytest.raises(AssertionError, match="there is no group 'billing'"):
        walrus.redeliver("billing", timeout=0)
    with running_service(walrus, is_shared=True):
        walrus.wait_until_reading("billing")
        with pytest.raises(LookupError, match="use expire_locks"):
            walrus.redeliver("billing")
