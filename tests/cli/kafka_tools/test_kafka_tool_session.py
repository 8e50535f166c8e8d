"""Our console tools print what Kafka's own print, and exit with the same codes, unless those hide a failure.

To record the session again, after you have added lines or changed a broker's answer:

    RECORD_SESSION=1 ./run-tests -n 0 -m soak tests/cli/kafka_tools/test_kafka_tool_session.py -k recorded
"""

import os
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from interop.compat.programs import Client, NotHere, Workshop
from support.external.apache_kafka import running_kafka
from support.external.kafka_tools import Done, kafka_tools
from support.external.tool_session import Run, play, run_ours, run_with
from support.stories.screen import OUTPUT
from support.stories.stage import Stage

from walrusmq.testing import Broker

SESSION = Path(__file__).parents[2] / "data" / "kafka_tools" / "session.txt"
TOOLS = Client("Kafka's tools", lambda: "4.4.0", "kafka-tools", "tools")
#: Apache Kafka confirms a change before its broker has applied it, and doesn't say when that has happened.
SETTLE_S = 1.0
KAFKA_WITH_ACLS = """
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS
"""


@pytest.fixture
def run_kafkas(workshop: Workshop) -> Iterator[Run]:
    try:
        command = workshop.command(TOOLS)
    except NotHere as reason:
        pytest.skip(str(reason))
    with kafka_tools([*command, "--only-stdout"]) as tools:
        yield run_with(tools)


def play_with_walrusmq(run: Run, folder: Path) -> str:
    with Broker(authorizer="standard", super_users="User:ANONYMOUS") as broker:
        return play(SESSION.read_text("utf-8"), run, broker.bootstrap_servers, folder, are_ours=run is run_ours)


def play_with_kafka(run: Run, folder: Path) -> str:
    def run_and_settle(words: list[str], reads: str) -> Done:
        done = run(words, reads)
        if {"--alter", "--add", "--remove", "--delete"} & set(words):
            time.sleep(SETTLE_S)
        return done

    folder.mkdir()
    with running_kafka(folder, KAFKA_WITH_ACLS) as address:
        return play(SESSION.read_text("utf-8"), run_and_settle, address, folder, are_ours=run is run_ours)


@pytest.mark.medium
@pytest.mark.linux("a stage polls pipes, and sets the time zone")
def test_our_tools_print_the_same_in_virtual_time(tmp_path: Path) -> None:
    def run(words: list[str], reads: str) -> Done:
        stage.begin_step()
        status = stage.command(words, reads.encode())
        output = b"".join(data for mark, data in stage.screen.pieces if mark == OUTPUT)
        return Done(status, output.decode(errors="replace"))

    def start_member(members: ExitStack, _: str, group: str, topic: str, protocol: str) -> None:
        member = stage.run(stage.member(group, topic, group_protocol=protocol, client_id="member"))
        members.callback(lambda: stage.run(member.close()))

    settings = {"authorizer": "standard", "super_users": "User:ANONYMOUS", "allow_fewer_replicas": True}
    session = SESSION.read_text("utf-8")
    with ExitStack() as stack:
        stage = Stage(tmp_path, stack)
        stage.run(stage.start(group_initial_rebalance_delay_ms=0, **settings))
        assert play(session, run, stage.address, tmp_path, start_member) == session


@pytest.mark.slow
def test_our_tools_print_what_kafkas_tools_have_printed(tmp_path: Path) -> None:
    assert play_with_walrusmq(run_ours, tmp_path) == SESSION.read_text("utf-8")


@pytest.mark.soak
@pytest.mark.timeout(600)
def test_the_recorded_output_is_that_of_kafkas_tools(run_kafkas: Run, tmp_path: Path) -> None:
    played = play_with_walrusmq(run_kafkas, tmp_path)
    if os.environ.get("RECORD_SESSION"):
        SESSION.write_text(played, "utf-8")
    assert played == SESSION.read_text("utf-8")


@pytest.mark.soak
@pytest.mark.timeout(900)
def test_both_print_the_same_with_apache_kafka(run_kafkas: Run, tmp_path: Path) -> None:
    assert play_with_kafka(run_ours, tmp_path / "ours") == play_with_kafka(run_kafkas, tmp_path / "kafkas")
