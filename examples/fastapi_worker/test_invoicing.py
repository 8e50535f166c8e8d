import pytest
from fastapi.testclient import TestClient
from invoicing import app


@pytest.fixture(autouse=True)
def use_the_test_broker(walrus, monkeypatch):
    monkeypatch.setenv("KAFKA_BOOTSTRAP_SERVERS", walrus.bootstrap_servers)


def test_a_bad_order_is_set_aside_and_a_stop_commits_the_rest(walrus):
    walrus.send("orders", b"no JSON", key="1")
    walrus.send("orders", {"amount": 42}, key="1")
    with TestClient(app) as client:
        assert walrus.wait_for_records("invoices")[0].value == b"42 EUR"
        assert client.get("/healthz").status_code == 200

    assert [letter.value for letter in walrus.records("dlq.orders")] == [b"no JSON"]
    assert walrus.lag("invoicing") == 0


def test_the_health_check_fails_once_the_worker_has_stopped(walrus):
    walrus.send("orders", b"no JSON")
    walrus.fail("Produce", error="TOPIC_AUTHORIZATION_FAILED", topic="dlq.orders", times=None)
    with TestClient(app) as client:
        walrus.wait_for(lambda: client.get("/healthz").status_code == 503)

    assert walrus.lag("invoicing") == 1
