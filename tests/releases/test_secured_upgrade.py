"""A secured cluster of the last release is upgraded one node at a time under load, and rolled back.

It is set up from that release's own page "Three machines for production". Only the host names and folders differ.
"""

import os
import re
import socket
import subprocess
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import pytest
from support.external.namespaces import in_own_network
from support.processes.broker_process import BrokerProcess, installed_command
from support.releases.record_release import install
from support.waiting import eventually

from benchmarks.helm_release import traffic_to

pytestmark = [pytest.mark.soak, pytest.mark.timeout(900)]

RELEASE = "db07ba95"
LEVEL = 10
PAGE = "docs/guides/three-machines.md"
"""A page of that release's own manual."""
NUMBERS = (1, 2, 3)
SERVERS = ",".join(f"192.0.2.{number}:9092" for number in NUMBERS)


class OldCluster:
    """The page's three machines are addresses of the caller's own network."""

    def __init__(self, folder: Path, old: Path, *, states_protocols: bool) -> None:
        self.folder = folder
        self.old = old
        page = (folder / "sources" / PAGE).read_text()
        page = re.sub(r"node-(\d)\.example\.com", r"192.0.2.\1", page).replace("/etc/walrusmq/", f"{folder}/certs/")
        _, make_secrets, _, self.add_users, *_ = re.findall(r"(?s)```sh\n(.*?)```", page)
        (settings,) = re.findall(r"(?s)```toml\n(.*?)```", page)

        secret = self.run(f"{make_secrets}\ncp admin.password certs").split()[-1]
        settings = settings.replace("the same long secret on all nodes", secret)
        if not states_protocols:
            settings = re.sub(r".*\.protocol = .*", "", settings)
        self.nodes = [self._node(number, settings) for number in NUMBERS]

    def _node(self, number: int, text: str) -> BrokerProcess:
        host = f"192.0.2.{number}"
        subprocess.run(["ip", "address", "replace", f"{host}/32", "dev", "lo"], check=True)
        if number != 1:
            text = re.sub(rf"192\.0\.2\.([1{number}])", lambda found: f"192.0.2.{number + 1 - int(found[1])}", text)
            text = re.sub('"join.or.found".*', "", text)

        file = self.folder / f"{number}.toml"
        file.write_text(text.replace("0.0.0.0", host))
        own = {"config": file, "listen": None, "internal.listen": f"{host}:9093", "http.listen": f"{host}:9094"}
        return BrokerProcess(self.folder / str(number), own, [str(self.old)])

    def run(self, script: str) -> str:
        """Run commands of the old release."""
        variables = os.environ | {"PATH": f"{self.old.parent}:{os.environ['PATH']}"}
        done = subprocess.run(["bash", "-ec", script], cwd=self.folder, env=variables, capture_output=True, text=True)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def as_admin(self, script: str) -> str:
        return self.run(self.add_users.partition("\n\n")[0] + "\n" + script)

    def is_ready(self, number: int) -> bool:
        ask = partial(subprocess.run, capture_output=True)
        urls = [f"{scheme}://192.0.2.{number}:9094/readyz" for scheme in ("https", "http")]
        curl = ["curl", "--fail", "--noproxy", "*", "--cacert", self.folder / "certs/ca.pem"]
        return any(ask([*curl, url]).returncode == 0 for url in urls)

    def restart(self, number: int, *, is_new: bool, held_level: int | None) -> None:
        """As docs/guides/upgrades.md says."""
        node = self.nodes[number - 1]
        assert node.stop() == 0, node.log_text()
        node.downgrade(installed_command() if is_new else [str(self.old)])  # a forked node would miss this network
        node.settings.pop("feature.level.max", None)
        node.settings |= {} if held_level is None else {"feature.level.max": held_level}
        node.start()
        eventually(lambda: self.is_ready(number), 120)


def refuses_plaintext(number: int) -> bool:
    """Whether ``internal.listen`` answers a frame with TLS's alert."""
    with socket.create_connection((f"192.0.2.{number}", 9093), 20) as connection:
        connection.sendall((8).to_bytes(4) + bytes(8))
        return connection.recv(1) == b"\x15"


def go_up_and_back(folder: Path, old: Path, *, states_protocols: bool) -> None:
    cluster = OldCluster(folder, old, states_protocols=states_protocols)
    with ExitStack() as stack:
        for node in cluster.nodes:
            node.launch()
            stack.callback(lambda node=node: node.is_up and node.kill())
        for node in cluster.nodes:
            node.wait_ready()

        cluster.run(cluster.add_users.replace("walrusmq doctor", ""))
        cluster.as_admin("walrusmq topics create numbers --partitions 3")
        cluster.as_admin("walrusmq acls add --principal shop --producer --consumer --topic numbers --group '*'")
        rules = cluster.as_admin("walrusmq acls list; walrusmq users list")
        login = {
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": str(folder / "certs/ca.pem"),
            "sasl.mechanism": "SCRAM-SHA-512",
            "sasl.username": "shop",
            "sasl.password": (folder / "shop.password").read_text().strip(),
        }

        with traffic_to(SERVERS, login) as traffic:
            for is_new, held_level in ((True, LEVEL), (False, LEVEL), (True, None)):
                for number in NUMBERS:
                    cluster.restart(number, is_new=is_new, held_level=held_level)
                    traffic.wait_for_progress()
                assert cluster.as_admin("walrusmq acls list; walrusmq users list") == rules

                is_tls_required = states_protocols or held_level is None
                eventually(lambda wanted=is_tls_required: set(map(refuses_plaintext, NUMBERS)) == {wanted})

        with pytest.raises(AssertionError, match="AUTHORIZATION_FAILED"):
            cluster.as_admin("WALRUS_USER=shop WALRUS_PASSWORD=$(cat shop.password) walrusmq topics delete orders -y")
        assert not any("Traceback" in node.log_text() for node in cluster.nodes)


@pytest.mark.parametrize("states_protocols", [True, False], ids=["as in the guide", "with TLS only for clients"])
def test_a_secured_cluster_is_upgraded_and_rolled_back_under_load(tmp_path: Path, states_protocols: bool) -> None:
    if subprocess.run(["git", "cat-file", "-e", RELEASE], check=False, capture_output=True).returncode:
        pytest.skip("this clone doesn't have the release's commit")
    old = install(RELEASE, tmp_path, "certificates,codecs,schema-registry").with_name("walrusmq")
    in_own_network(partial(go_up_and_back, tmp_path, old, states_protocols=states_protocols))
