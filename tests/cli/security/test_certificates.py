"""``walrusmq certificates``, and what ``doctor`` says about TLS."""

import json
import ssl
import sys

import pytest
from support.nodes.tls import issue
from support.processes.broker_process import free_address

from walrusmq.certificates import make_certificates
from walrusmq.cli import main
from walrusmq.runtime.tls.certificate import host_names
from walrusmq.testing import Broker


def run(capsys, *words):
    code = main([str(word) for word in words])
    output = capsys.readouterr()
    return code, output.out + output.err


def test_a_second_run_adds_what_is_missing_and_keeps_the_ca_and_the_keys(tmp_path, capsys):
    def written(*words):
        code, output = run(capsys, "certificates", tmp_path, "--json", *words)
        assert code == 0, output
        return sorted(path.rpartition("/")[2] for path in json.loads(output)["written"])

    assert written("--host", "a.example,10.0.0.1") == ["ca.key", "ca.pem", "node.key", "node.pem"]
    assert written("--client", "alice") == ["client-alice.key", "client-alice.pem"]
    assert written("--host", "A.example", "--client", "alice") == []
    assert written("--host", "b.example") == ["node.pem"]
    assert written("--renew", "--client", "alice") == ["client-alice.pem", "node.pem"]
    assert host_names(ssl.PEM_cert_to_DER_cert((tmp_path / "node.pem").read_text())) == [
        "a.example",
        "10.0.0.1",
        "b.example",
    ]
    assert {(path.suffix, path.stat().st_mode & 0o777) for path in tmp_path.iterdir()} == {
        (".key", 0o600),
        (".pem", 0o644),
    }


@pytest.mark.parametrize(
    ("words", "cause"),
    [
        (["--host", "a:9092"], "without a port"),
        (["--host", "0.0.0.0"], "no client connects to 0.0.0.0"),
        (["--client", "../x"], "can't be a client's name"),
        (["--client", "walrusmq-node"], "can't be a client's name"),
    ],
)
def test_a_bad_name_is_refused_before_anything_is_written(tmp_path, capsys, words, cause):
    code, output = run(capsys, "certificates", tmp_path / "new", *words)
    assert (code, cause in output) == (1, True), output
    assert not (tmp_path / "new").exists()


def test_what_is_missing_is_named(tmp_path, capsys, monkeypatch):
    make_certificates(tmp_path)
    for name in ("ca.key", "ca.pem"):
        (tmp_path / name).unlink()
        assert f"{name} is missing" in run(capsys, "certificates", tmp_path, "--client", "alice")[1]
    assert "can't use" in run(capsys, "certificates", tmp_path / "node.pem")[1]
    monkeypatch.setitem(sys.modules, "cryptography", None)
    assert 'pip install "cryptography' in run(capsys, "certificates", tmp_path)[1]


def test_doctor_explains_each_tls_mistake_and_warns_of_an_expiry(tmp_path, capsys):
    made, other = make_certificates(tmp_path / "a", clients=["alice"]), make_certificates(tmp_path / "b")
    soon = issue(made, "soon")
    files = made.settings() | {"ssl.certificate.location": soon.certificate, "ssl.key.location": soon.key}
    given = {name.replace(".", "_"): value for name, value in files.items()}
    ca = ["--tls-ca", made.ca]
    alice = ["--tls-certificate", made.clients["alice"].certificate, "--tls-key", made.clients["alice"].key]
    port = free_address().rpartition(":")[2]
    more = {"listeners": f"SSL://127.0.0.1:{port}", "advertised_listeners": f"SSL://localhost:{port}"}
    with Broker(ssl_client_auth="required", **more, **given) as broker:
        for address, words, expected in [
            (f"localhost:{port}", [], ["the port speaks TLS", "is signed by CN=WalrusMQ CA", "--tls-ca"]),
            (f"localhost:{port}", ["--tls-ca", other.ca], ["isn't trusted", "Use one of these hosts and that CA"]),
            (f"127.0.0.1:{port}", ca, ["add this name", "Its certificate is for localhost,"]),
            (f"localhost:{port}", ca, ["--tls-certificate", "refuses this client's certificate, or wants one"]),
            (broker.bootstrap_servers, ca, ["the port is plaintext"]),
        ]:
            code, output = run(capsys, "doctor", "--json", "-b", address, *words)
            assert (code, [each for each in expected if each not in output]) == (1, []), output
        code, output = run(capsys, "doctor", "--json", "-b", f"localhost:{port}", *ca, *alice)
    (finding,) = [each for each in json.loads(output) if "speaks TLSv1.3" in each["what"]]
    assert (code, finding["verdict"]) == (0, "warning")
