"""The shell commands in the docs work. Only ports, paths and the length of long runs differ from the pages."""

import json
import os
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from support.processes.broker_process import free_address
from support.processes.pages import ROOT, Terminal, commands, snippets

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]

FOUND, SET, ROLL_OVER, DRAIN, MOVE, RECOVER, GATEWAY = map(commands, snippets("docs/guides/clusters.md"))


@pytest.fixture
def terminal(tmp_path: Path) -> Iterator[Terminal]:
    with closing(Terminal(tmp_path)) as terminal:
        yield terminal


@pytest.fixture
def cluster(terminal: Terminal) -> Terminal:
    """The three nodes from the top of the page."""
    first, second, third, nodes = FOUND
    terminal.serve(first)
    (founder,) = json.loads(terminal.run(f"{nodes} --json"))["nodes"]
    for joiner in second.replace("9192", "0"), third.replace("9292", "0"):
        terminal.serve(joiner.replace("127.0.0.1:9093", founder["internal_listen"]))
    terminal.run("walrusmq produce logs hello")
    return terminal


@pytest.mark.soak
def test_a_cluster_changes_a_setting_rolls_over_drains_and_shrinks(cluster: Terminal) -> None:
    cluster.run("\n".join(SET))
    assert "retention: 30d" in cluster.run("walrusmq topics describe logs 2>&1")

    assert "node 3 leads" in cluster.run("\n".join(ROLL_OVER))
    assert "node 2 leads nothing" in cluster.run("\n".join(DRAIN))
    (remove, *_, removed), _ = map(commands, snippets("docs/guides/clusters.md", "console"))
    assert cluster.run(remove.removeprefix("$ ")).splitlines()[-1] == removed


@pytest.mark.soak
def test_a_node_recovers_without_the_lost_ones(cluster: Terminal) -> None:
    cluster.close()
    look, recover, serve = (line.replace("FOLDER", "walrus-data") for line in RECOVER)
    assert "Voters: 1, 2, 3" in cluster.run(look)
    assert json.loads(cluster.run(f"{look} --json"))["voters"] == [1, 2, 3]
    cluster.run(f"{recover} --yes")
    cluster.serve(serve)
    assert cluster.run("walrusmq topics list --quiet") == "logs\n"


def test_a_node_moves_to_a_larger_disk(terminal: Terminal) -> None:
    copy, confirm, serve = (line.replace("/mnt/larger/", "larger-").removesuffix(" && sync") for line in MOVE)
    terminal.serve("walrusmq serve")
    terminal.run("walrusmq produce logs before")
    terminal.close()
    terminal.run(copy)
    assert "keep their offsets" in terminal.run(confirm)
    terminal.serve(serve)
    terminal.run("walrusmq produce logs after")
    assert [json.loads(line)["offset"] for line in terminal.run("walrusmq consume logs --json").splitlines()] == [0, 1]


def test_a_gateway_serves_clients(terminal: Terminal) -> None:
    (serve,) = GATEWAY
    address = free_address()
    terminal.serve(serve.replace("0.0.0.0:9095", address))
    assert terminal.run(f"walrusmq produce logs hello --bootstrap {address}") == "sent 1 record to logs\n"


def test_the_environment_file_for_systemd_is_valid(terminal: Terminal) -> None:
    (file,) = snippets("docs/guides/containers.md", "ini")
    terminal.environment |= dict(line.split("=") for line in file.splitlines() if not line.startswith("#"))
    settings = json.loads(terminal.run("walrusmq config --json"))
    assert settings["join"]["value"] == "node-1.example.com:9093,node-3.example.com:9093"


def test_the_settings_file_for_three_machines_is_valid(terminal: Terminal, tmp_path: Path) -> None:
    (file,) = snippets("docs/guides/clusters.md", "toml")
    (tmp_path / "walrus.toml").write_text(file)
    settings = json.loads(terminal.run("walrusmq config walrus.toml --json"))
    assert settings["join"]["value"] == "node-2.example.com:9093,node-3.example.com:9093"
    assert settings["join.or.found"]["value"] == "true"


@pytest.mark.soak
def test_the_single_commands_of_the_guides_run(terminal: Terminal) -> None:
    (create,) = snippets("docs/guides/storage.md#tiered-storage")
    (list_topics,) = snippets("docs/guides/from-kafka.md")
    (reset,) = snippets("docs/guides/groups.md#consumer-groups")
    address = free_address()
    terminal.environment |= {"WALRUS_INTERNAL_LISTEN": "0", "WALRUS_HTTP_LISTEN": "0", "WALRUS_BOOTSTRAP": address}
    terminal.serve(f"walrusmq serve --listen {address}")

    terminal.run(create)
    assert terminal.run(list_topics.replace("localhost:9092", address)) == "clicks\n"

    terminal.run("walrusmq produce clicks one; walrusmq consume clicks --group billing")
    terminal.run(reset)
    assert terminal.run("walrusmq consume clicks --group billing") == "one\n"


@pytest.mark.soak
def test_a_backup_is_restored(terminal: Terminal) -> None:
    steps = snippets("docs/guides/storage.md#back-up-a-data-folder")
    back_up, restore, empty_stamps = (step.replace("/backups/", "") for step in steps)
    terminal.serve("walrusmq serve")
    terminal.run("walrusmq produce logs before")
    terminal.close()  # tests/interop/test_backup.py copies a running node, where cp may miss a temporary file
    terminal.run(back_up)
    copy, serve = restore.splitlines()
    terminal.run(copy)
    terminal.run(empty_stamps)
    terminal.serve(serve)
    assert terminal.run("walrusmq consume logs") == "before\n"

    terminal.run("walrusmq groups reset g --topic logs --to latest; walrusmq groups reset g --by -1")
    assert terminal.run("walrusmq consume logs --group g") == "before\n", "the gap in the offsets doesn't count"
    purged = terminal.run("walrusmq topics purge logs --older-than 0s --yes 2>&1")
    assert purged == "purged 1 record from logs\nThis can't be undone: the cluster has no object store.\n"


@pytest.mark.soak
def test_a_store_is_backed_up_proved_and_restored(terminal: Terminal, tmp_path: Path) -> None:
    steps = snippets("docs/guides/storage.md#backup-and-disaster-recovery")
    serve, back_up, prove, restore = (step.replace("s3://", f"{tmp_path.as_uri()}/") for step in steps)
    terminal.serve(serve)
    terminal.run("walrusmq produce orders tea milk; walrusmq consume orders --group billing --max 1")
    terminal.close()  # which takes a snapshot

    terminal.run(back_up)
    terminal.run("rm -r records walrus-data")
    assert terminal.run(prove).endswith("all objects are intact\n")

    terminal.serve(f"{restore.strip()} --at now")
    assert terminal.run("walrusmq consume orders") == "tea\nmilk\n"
    assert terminal.run("walrusmq consume orders --group billing") == "milk\n"


WHOLE_NODES = ("--growth", "--merges", "--brokers", "--store")
SIMULATIONS = [
    pytest.param(command, marks=pytest.mark.soak if command.endswith(WHOLE_NODES) else ())
    for command in commands("".join(snippets("tests/simulation/README.md")))
]


@pytest.mark.soak
@pytest.mark.parametrize("command", SIMULATIONS)
def test_the_simulator_runs(command: str) -> None:
    short = command.replace(".venv/bin/", "").replace("--minutes 10", "--minutes 1")
    assert "virtual" in Terminal(ROOT).run(f"{short} --seeds 1 --processes 1")


@pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")
@pytest.mark.parametrize("command", commands("".join(snippets("docs/reference/performance.md"))))
def test_the_benchmarks_run(command: str, tmp_path: Path) -> None:
    """One short figure each: tests/benchmarks/ covers the others."""
    cpu = min(os.sched_getaffinity(0))
    short = f"--runs 1 --scale 0.02 --only 'end to end' --pin-broker {cpu} --pin-client {cpu} --json {tmp_path}/out"
    assert "end to end" in Terminal(ROOT).run(f"{command.replace('.venv/bin/', '')} {short}")


@pytest.mark.soak
def test_the_troubleshooting_commands_run(terminal: Terminal) -> None:
    """The steps for a bad record are in a list. tests/interop/test_skipped_records.py runs those."""
    describe, clients, slow_log, dump = snippets("docs/guides/troubleshooting.md")
    terminal.serve("walrusmq serve")
    terminal.run("walrusmq produce logs hello")
    assert "reset slow.request.ms" in terminal.run(slow_log)
    assert "0:0  hello" in terminal.run(dump)
    terminal.run("walrusmq topics create orders --partitions 2")
    terminal.run("walrusmq produce orders --partition 1 bad")
    terminal.run("walrusmq groups reset billing --topic orders --to earliest")
    assert "lag 1" in terminal.run(describe)
    terminal.run(clients)
    terminal.run("walrusmq groups skip billing --topic orders --partition 1 --offset 0")
    assert "lag 0" in terminal.run(describe)


def test_two_commands_start_a_node_with_tls(terminal: Terminal) -> None:
    (make, serve), (doctor,), (add,) = map(commands, snippets("docs/guides/security.md#listeners-and-tls"))
    terminal.run(make)
    terminal.serve("env WALRUS_LISTEN= " + serve.replace(":9092", ":0"))
    assert "speaks TLSv1.3" in terminal.run(doctor)
    assert "wrote node.pem, client-alice.key, client-alice.pem" in terminal.run(add)


@pytest.mark.soak
def test_a_node_gets_logins_and_rules(terminal: Terminal) -> None:
    (*prepare, serve), (export, add_user), *_ = map(commands, snippets("docs/guides/security.md#authentication"))
    (authorize,), rules, (for_prometheus,) = map(commands, snippets("docs/guides/security.md#acls-and-quotas"))
    terminal.run("\n".join(prepare))
    terminal.serve(f"env WALRUS_LISTEN= {serve.replace(':9092', ':0')} {authorize.partition('...')[2]}")
    output = terminal.run("\n".join([export, add_user, *rules, for_prometheus]))
    assert "added alice" in output
    assert "User:prometheus" in output


def test_the_start_page_sends_a_record_and_reads_it(terminal: Terminal, tmp_path: Path) -> None:
    (install, serve), (program,) = commands(*snippets("docs/index.md")), snippets("docs/index.md", "python")
    address = free_address()
    (tmp_path / "example.py").write_text(program.replace("localhost:9092", address))

    terminal.serve(f"{serve} --listen {address}")

    assert install in snippets("docs/guides/install.md")[0].splitlines()
    assert terminal.run("python example.py") == "hello, walrus\n"
