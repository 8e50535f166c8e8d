"""The recipe in ``docs/guides/security.md`` secures a running cluster. Only the ports and the folder differ."""

import re
import shutil
import urllib.request
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from support.clients.application import Application
from support.processes.broker_process import BrokerProcess, free_address
from support.processes.pages import Terminal, snippets
from support.processes.patient_nodes import SETTINGS, be_patient
from support.waiting import PATIENCE_S, eventually

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

PASSWORD = "made up for this test"


class Member(BrokerProcess):
    """A node that has its own port for each one on the page."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder, SETTINGS | {"replica.rejoin.ms": 100, "group.initial.rebalance.delay.ms": 0})
        self.prepare = be_patient
        self.at = {port: free_address() for port in ("9092", "9093", "9094", "9096")}
        self.settings |= {"listen": self.at["9092"], "internal.listen": self.at["9093"], "http.listen": self.at["9094"]}

    def restart_with(self, toml: str) -> None:
        self.stop()
        toml = re.sub(r"127\.0\.0\.1:(\d+)", lambda found: self.at[found[1]], toml)
        self.settings |= dict(re.findall(r'(?m)^(\S+) = "?(.*?)"?$', toml), listen=None)
        self.start()
        eventually(self.is_ready)

    def is_ready(self) -> bool:
        try:
            with urllib.request.urlopen(f"http://{self.at['9094']}/readyz", timeout=PATIENCE_S):
                return True
        except urllib.error.HTTPError as error:
            error.close()
            return False


def test_a_cluster_is_secured_and_changes_its_secret_and_certificates_while_its_clients_run(tmp_path: Path) -> None:
    *_, prepare, grant = snippets("docs/guides/security.md#authentication")
    both_ways, closed, _ = snippets("docs/guides/security.md#authentication", "toml")
    for user in "admin", "shop":
        (tmp_path / f"{user}.password").write_text(PASSWORD)
    nodes = [Member(tmp_path / name) for name in ("one", "two", "three")]
    terminal = Terminal(tmp_path)
    received = set()

    def roll(toml: str, application: Application) -> None:
        for node in nodes:
            node.restart_with(toml)
            application.check()

    def doctor() -> str:
        return " ".join(terminal.run("walrusmq doctor || true").split())

    with ExitStack() as stack:
        for node in nodes:
            node.settings |= {} if node is nodes[0] else {"join": nodes[0].at["9093"]}
            stack.callback(node.start().kill)
        terminal.environment["WALRUS_BOOTSTRAP"] = plain = ",".join(node.at["9092"] for node in nodes)
        terminal.run("walrusmq topics create orders --partitions 6")
        old = stack.enter_context(closing(Application("old", {"bootstrap.servers": plain}, received)))

        terminal.run(prepare)
        for node in nodes:
            shutil.copytree(tmp_path / "certs", node.folder / "certs")
        roll(both_ways, old)
        assert "remove allow.plaintext.nodes" in doctor()

        assert "ANONYMOUS" in terminal.run(grant)
        secured, ca = ",".join(node.at["9096"] for node in nodes), str(tmp_path / "certs/ca.pem")
        login = {"sasl.mechanism": "SCRAM-SHA-256", "sasl.username": "shop", "sasl.password": PASSWORD}
        connection = {"bootstrap.servers": secured, "security.protocol": "SASL_SSL", "ssl.ca.location": ca, **login}
        new = stack.enter_context(closing(Application("new", connection, received)))
        old.close()
        roll(closed, new)

        terminal.environment |= {"WALRUS_BOOTSTRAP": secured, "WALRUS_TLS_CA": ca}
        terminal.environment |= {"WALRUS_USER": "admin", "WALRUS_PASSWORD": PASSWORD}
        generated = (nodes[0].data / "cluster.secret").read_text().strip()
        roll(f'cluster.secret = "{PASSWORD}"\nprevious.cluster.secret = "{generated}"', new)
        assert "remove previous.cluster.secret" in doctor()

        terminal.run("walrusmq certificates certs --renew")
        for node in nodes:  # each restart makes new connections, between nodes whose certificates differ
            shutil.copy(tmp_path / "certs/node.pem", node.folder / "certs")
            eventually(lambda node=node: "reloaded the TLS files" in node.log_text())
            del node.settings["previous.cluster.secret"]
            node.restart_with("")
            new.check()

        assert "still accepts" not in doctor()
        assert received.issuperset(old.sent)
