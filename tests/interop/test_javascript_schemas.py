"""Records in each format go from Confluent's JavaScript serializers to ``walrusmq consume``, and back."""

import json
import subprocess

import pytest
from interop.compat.programs import ENVIRONMENT, RUN_TIMEOUT_S, Client, NotHere

from walrusmq.cli import main
from walrusmq.testing import Broker

pytestmark = [pytest.mark.soak, pytest.mark.timeout(900)]

TOPICS = ("avro", "json", "protobuf")


def test_each_format_goes_from_javascript_to_our_commands_and_back(workshop, capsys):
    try:
        command = workshop.command(Client("tides", lambda: "as in package.json", "tides", "schemas"))
    except NotHere as reason:
        pytest.skip(str(reason))
    answer = {"port": "Cádiz", "height": -2}
    with Broker() as broker:
        bootstrap, url = broker.bootstrap_servers, broker.schema_registry_url

        def javascript(action):
            done = subprocess.run(
                [*command, bootstrap, url, action], env=ENVIRONMENT, capture_output=True, timeout=RUN_TIMEOUT_S
            )
            assert done.returncode == 0, done.stderr.decode(errors="replace")
            return done.stdout

        for topic in TOPICS:
            broker.create_topic(topic)
        javascript("write")
        for topic in TOPICS:
            where = [topic, "--bootstrap", bootstrap, "--schema-registry", url]
            capsys.readouterr()
            assert main(["consume", *where, "--max", "1"]) == 0
            assert json.loads(capsys.readouterr().out) == {"port": "Brest", "height": 7}
            assert main(["produce", *where, "--schema", f"{topic}-value", json.dumps(answer)]) == 0
        assert json.loads(javascript("read")) == dict.fromkeys(TOPICS, answer)
