"""``walrusmq users``, and how all commands log in."""

import io
import json
import threading
from base64 import b64decode
from http.server import BaseHTTPRequestHandler, HTTPServer

import click
import pytest
from support.nodes.logins import PASSWORD, Issuer

from walrusmq import Acl
from walrusmq.broker.settings import Settings
from walrusmq.cli import COMMANDS, commands, main
from walrusmq.cli.connecting.bootstrap import SECURITY_OPTIONS
from walrusmq.testing.nodes.local_broker import LocalBroker


@pytest.fixture(scope="module")
def issuer(tmp_path_factory):
    return Issuer(tmp_path_factory.mktemp("issuer"))


@pytest.fixture(scope="module")
def secured(issuer):
    settings = {"connection_failed_authentication_delay_ms": 1, "login_timeout_ms": 60_000, **issuer.settings()}
    with LocalBroker(users={"ada": PASSWORD}, tls=True, **settings) as broker:
        yield broker


@pytest.fixture
def run(secured, monkeypatch, capsys):
    """Runs a command as ada, and gives its exit code and all of its output. A variable that is None is unset."""

    def run(*words, reads="", **variables):
        usual = {"bootstrap": secured.bootstrap_servers, "tls_ca": secured.certificates.ca}
        for name, value in {**usual, "user": "ada", "password": PASSWORD, **variables}.items():
            monkeypatch.setenv(f"WALRUS_{name.upper()}", str(value or ""))
        monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(reads.encode())))
        code, output = main([str(word) for word in words]), "".join(capsys.readouterr())
        assert PASSWORD not in output
        return code, output.strip()

    return run


NOBODY = {"user": None, "password": None}


def test_a_user_is_added_listed_changed_and_deleted(run):
    assert run("users", "add", "bob", reads="first \r\n") == (0, "added bob")
    assert run("users", "add", "bob", reads="second")[0] == 1
    assert run("users", "add", "bob", "--if-missing") == (0, "bob already exists")
    assert (
        run("users", "list", user="bob", password="first ")[1].splitlines()[2] == "bob   SCRAM-SHA-256, SCRAM-SHA-512"
    )
    new = json.loads(run("users", "password", "bob", "--generate", "--iterations", 5000, "--json")[1])["password"]
    for mechanism in ("plain", "SCRAM-SHA-256", "scram_sha_512"):
        assert run("users", "list", "--mechanism", mechanism, user="bob", password="first ")[0] == 1
        _, listed = run("users", "list", "--json", "--mechanism", mechanism, user="bob", password=new)
        assert json.loads(listed)[1] == {"user": "bob", "iterations": {"SCRAM-SHA-256": 5000, "SCRAM-SHA-512": 5000}}
    assert run("users", "delete", "bob", "--yes", user="bob", password=new) == (0, "deleted bob")
    assert run("users", "list", "-q") == (0, "ada")
    assert "there is no user bob" in run("users", "delete", "bob", "--yes")[1]
    assert "it is empty" in run("users", "add", "eve", reads="\n")[1]


def test_records_pass_through_commands_that_log_in(run, tmp_path):
    (tmp_path / "password").write_text(PASSWORD + "\n")
    assert run("register", "queue", "--password-file", tmp_path / "password", password=None)[0] == 0
    assert run("put", "queue", "entry")[0] == 0
    assert run("get", "queue") == (0, "entry")


def test_every_command_that_asks_a_broker_can_log_in_and_a_broker_ignores_the_variables():
    found = [commands.get_command(click.Context(commands), name) for name in COMMANDS]
    for command in [each for group in found for each in getattr(group, "commands", {"": group}).values()]:
        flags = [flag for option in command.params for flag in option.opts]
        assert len(set(flags)) == len(flags), command.name
        assert "--bootstrap" not in flags or set(SECURITY_OPTIONS) <= set(flags), command.name
    variables = [each["envvar"] for each in SECURITY_OPTIONS.values() if "envvar" in each]
    assert not Settings.load(environ=dict.fromkeys([*variables, "WALRUS_PASSWORD"], "x")).sources


@pytest.mark.parametrize("library", ["java", "confluent-kafka"])
def test_a_client_properties_has_all_that_a_command_needs(run, secured, library, tmp_path):
    file, nothing = tmp_path / "client.properties", {"bootstrap": None, "tls_ca": None, **NOBODY}
    with LocalBroker(tls=True, ssl_client_auth="required") as by_certificate:
        for broker in (secured, by_certificate):
            file.write_text(
                "".join(f"{name}={value}\n" for name, value in broker.client_config(library, "ada").items())
            )
            assert run("topics", "list", "--command-config", file, **nothing)[0] == 0


def test_a_token_comes_from_a_file_or_from_its_issuer(run, issuer, tmp_path, monkeypatch):
    class TokenEndpoint(BaseHTTPRequestHandler):
        def do_POST(self):
            self.rfile.read(int(self.headers["Content-Length"]))
            is_known = b64decode(self.headers["Authorization"].split()[1]) == b"shop:s%2Bcret"
            answer = json.dumps({"access_token": issuer.token()} if is_known else {})
            self.wfile.write(f"HTTP/1.0 200 OK\r\n\r\n{answer}".encode())

    monkeypatch.setenv("no_proxy", "*")
    file = tmp_path / "file"
    file.write_text(issuer.token() + "\n")
    assert run("topics", "list", "--token-file", file, **NOBODY)[0] == 0
    with HTTPServer(("127.0.0.1", 0), TokenEndpoint) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            for secret, code in (("s+cret", 0), ("wrong", 1)):
                file.write_text(
                    f"sasl.oauthbearer.token.endpoint.url=http://127.0.0.1:{server.server_port}/\n"
                    f'sasl.jaas.config=OAuthBearerLoginModule required clientId="shop" clientSecret="{secret}";'
                )
                assert run("topics", "list", "--command-config", file, **NOBODY)[0] == code
        finally:
            server.shutdown()


def test_the_doctor_explains_a_failed_login(run, secured, broker, issuer, tmp_path):
    from walrusmq.broker.metadata.users import DeleteCredential

    secured.set_user("only-512", PASSWORD)
    secured._ask(lambda node: node.proposer.propose(DeleteCredential(name="only-512", mechanism=1)))
    (tmp_path / "token").write_text(issuer.token(-60))
    for words, variables, told in (
        ((), NOBODY, "add --user"),
        ((), {"password": None}, "set WALRUS_PASSWORD"),
        ((), {"password": "wrong"}, "log says whether the user exists"),
        ((), {"password": '"quoted"'}, "a space or a quote"),
        ((), {"user": "only-512"}, "add --mechanism SCRAM-SHA-512"),
        ((), {"bootstrap": broker.bootstrap_servers, "tls_ca": None}, "doesn't accept logins"),
        (("--token-file", tmp_path / "token"), NOBODY, "the token has expired"),
    ):
        code, output = run("doctor", *words, **variables)
        assert (code, told in output, "sasl_" in output) == (1, True, False), output
    assert "logged in with SCRAM-SHA-256 as ada" in run("doctor")[1]
    secured.delete_user("only-512")


@pytest.mark.parametrize("name", ["bob\r", " bob", "User:bob", "*"])
def test_a_name_that_logins_or_rules_would_not_find_is_refused(run, name):
    assert run("users", "add", name, reads="secret")[0] == 2


def test_a_file_on_the_command_line_wins_over_variables_and_loses_to_options(run, secured, tmp_path):
    secured.set_user("carol", "hers")
    file = tmp_path / "carol.properties"
    file.write_text("".join(f"{name}={value}\n" for name, value in secured.client_config("java", "carol").items()))
    assert "as carol" in run("doctor", "--command-config", file, tls_ca=tmp_path / "missing.pem")[1]
    assert "as ada" in run("doctor", "--command-config", file, "--user", "ada")[1]
    assert "as ada" in run("doctor", command_config=file)[1]
    secured.delete_user("carol")


def test_a_new_user_without_a_password_is_told_how_to_give_one(run):
    code, output = run("users", "add", "dave")
    assert code == 1
    assert "--new-password-file or --generate" in output


def test_a_user_that_may_need_its_own_rules_to_delete_itself_is_refused_before_any_change(run):
    with LocalBroker(users={"ada": PASSWORD}, acls=[Acl.allow("ada", "alter", cluster=True)]) as broker:
        there = {"bootstrap": broker.bootstrap_servers, "tls_ca": None}
        assert "log in as another user, or add --keep-acls" in run("users", "delete", "ada", "-y", **there)[1]
        assert run("users", "delete", "ada", "-y", "--keep-acls", **there) == (0, "deleted ada")
