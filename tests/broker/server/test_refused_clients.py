"""A client that can't get in hears why, and ``doctor`` names it."""

import json
import struct

import pytest
from support.wire.raw_client import RawClient

from walrusmq.blocking import Admin
from walrusmq.broker.server.refused_clients import (
    MAX_CLIENTS,
    MAX_REASON_LENGTH,
    REMEMBERED_S,
    USUAL_ATTEMPTS,
    RefusedClients,
)
from walrusmq.cli import main
from walrusmq.client import ConnectError
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.sasl_authenticate import SaslAuthenticateRequest
from walrusmq.protocol.messages.sasl_handshake import SaslHandshakeRequest
from walrusmq.testing import Broker
from walrusmq.testing.nodes.local_broker import LocalBroker

PRODUCE_V2 = struct.pack(">hhih", 0, 2, 1, -1)


def refusals_in_doctor(broker, capsys, *options):
    capsys.readouterr()
    assert main(["doctor", "--json", "--bootstrap", broker.bootstrap_servers, *options]) == 0
    return [each["what"] for each in json.loads(capsys.readouterr().out) if " refuses " in each["what"]]


def test_doctor_names_an_outdated_client_with_its_address_and_the_setting_to_remove(capsys):
    with Broker() as broker:
        assert refusals_in_doctor(broker, capsys) == []

        with RawClient(broker.bootstrap_servers) as client:
            client.send_frame(PRODUCE_V2)
            assert client.is_closed_by_peer()

        (finding,) = refusals_in_doctor(broker, capsys)

    assert "node 1 refuses a client at 127.0.0.1 (1 time): Produce v2" in finding
    assert "api_version in kafka-python" in finding


@pytest.mark.slow
def test_doctor_names_a_client_that_keeps_trying_a_wrong_password(capsys, monkeypatch):
    def fail_to_log_in():
        with pytest.raises(ConnectError):
            Admin(**broker.client_config("walrusmq", "ada", password="wrong")).start()

    monkeypatch.setenv("WALRUS_PASSWORD", "right")
    with Broker(users={"ada": "right"}) as broker:
        fail_to_log_in()
        assert refusals_in_doctor(broker, capsys, "--user", "ada") == []

        for _ in range(USUAL_ATTEMPTS):
            fail_to_log_in()
        (finding,) = refusals_in_doctor(broker, capsys, "--user", "ada")

    assert "refuses a client at 127.0.0.1" in finding
    assert "its login failed" in finding


def test_the_answer_to_a_failed_login_comes_before_the_close_and_nothing_more_is_served(monkeypatch):
    monkeypatch.setattr("walrusmq.broker.server.client_socket.LINGER_S", 2.0)
    with LocalBroker(users={"ada": "right"}) as broker, RawClient(broker.bootstrap_servers) as client:
        client.ask(SaslHandshakeRequest(mechanism="PLAIN"), 1)
        refusal = client.ask(SaslAuthenticateRequest(auth_bytes=b"\0ada\0wrong"), 1)
        assert refusal.error_code == ErrorCode.SASL_AUTHENTICATION_FAILED

        client.socket.settimeout(0.1)
        with pytest.raises(TimeoutError):
            client.is_closed_by_peer()

        client.socket.settimeout(20)
        client.send(SaslAuthenticateRequest(auth_bytes=b"\0ada\0right"), 1)
        assert client.is_closed_by_peer()


def test_a_client_is_forgotten_after_a_while_and_beyond_the_limit():
    now_s = 0.0
    refused = RefusedClients(lambda: now_s)
    for number in range(MAX_CLIENTS + 1):
        now_s = number
        refused.add(f"host-{number}", "too old", attempts=1)
    assert [client.host for client in refused.find_lasting()][:1] == ["host-1"]

    now_s += REMEMBERED_S
    assert [client.host for client in refused.find_lasting()] == [f"host-{MAX_CLIENTS}"]


@pytest.mark.parametrize(("pause_s", "counts"), [(REMEMBERED_S, [USUAL_ATTEMPTS]), (REMEMBERED_S + 1, [])])
def test_refusals_add_up_unless_they_are_far_apart(pause_s, counts):
    now_s = 0.0
    refused = RefusedClients(lambda: now_s)

    for number in range(USUAL_ATTEMPTS):
        assert refused.find_lasting() == []
        now_s += pause_s
        refused.add("host", "x" * MAX_REASON_LENGTH + str(number))

    assert [client.count for client in refused.find_lasting()] == counts
