import json

import pytest
from fastapi.testclient import TestClient
from shop import app

ORDER = {"number": 42, "item": "oysters"}


@pytest.fixture
def client(walrus, monkeypatch):
    monkeypatch.setenv("KAFKA_BOOTSTRAP_SERVERS", walrus.bootstrap_servers)
    with TestClient(app) as client:
        yield client


def test_an_order_is_published_once_even_if_the_answer_is_lost(client, walrus):
    walrus.drop_connection("Produce", after="append")
    assert client.post("/orders", json=ORDER).status_code == 202
    assert [json.loads(record.value) for record in walrus.records("orders")] == [ORDER]


def test_a_refused_order_is_reported(client, walrus):
    walrus.fail("Produce", error="TOPIC_AUTHORIZATION_FAILED")
    assert client.post("/orders", json=ORDER).status_code == 503


def test_a_shipment_changes_the_status(client, walrus):
    assert client.get("/orders/42").json() == {"shipped": False}
    walrus.send("shipments", b"by sea", key="42")
    walrus.wait_for(lambda: client.get("/orders/42").json() == {"shipped": True})
