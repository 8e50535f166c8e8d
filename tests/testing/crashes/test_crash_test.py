"""``assert_survives_crashes`` tells losing services from safe ones, never passes in vain, and leaves no process."""

import json
import os
import re
import subprocess
import sys
from contextlib import nullcontext, suppress

import psutil
import pytest
from support.clients.crash_tests import service, side_by_side, verdict
from support.waiting import eventually

from walrusmq.runtime.system.process_tree import STOP_SIGNALS
from walrusmq.testing import Cluster
from walrusmq.testing.at_least_once.fixes import early_commit_fix, library_of
from walrusmq.testing.crashes.crash_test import CrashTest, Schedule, find_delay_s
from walrusmq.testing.crashes.status import SIGNAL_NAMES

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]

ARGUMENTS = {"group": "billing", "topic": "orders", "record": str, "results": list}


def python(program):
    return [sys.executable, "-c", program]


def assert_match(failures, patterns):
    unexpected = [name for name in patterns if not re.search(patterns[name], str(failures[name]), re.DOTALL)]
    assert not unexpected, "\n".join(f"{name}: {failures[name]}" for name in unexpected)


def test_safe_services_pass():
    arguments = {
        "with_new_protocol": {},
        "in_transactions": {"duplicates": False},
        "in_share_group": {},
        "assigned_with_commits": {},
        "with_own_offsets": {"group": None},
        "with_slow_outbox": {},
        "relies_on_key_order": {"key": lambda n: f"customer-{n % 10}"},
        "in_two_groups": {},
    }
    failures = side_by_side(lambda name: verdict(service(name), **arguments[name]), arguments)
    assert failures == dict.fromkeys(arguments)


def test_a_loss_is_reported_with_its_inputs_its_kill_and_its_fix():
    patterns = {
        "starts_at_the_end": r"number 1, before its first commit.*auto\.offset\.reset",
        "commits_first": r"lost: +input \d+,.*number 2, at a commit.*#confluent-kafka.*billing has started",
        "marks_as_seen_first": "after the restart, and skipped it.*mark a record as seen only after",
        "gives_up_on_one_output": "was committed before its result was stored",
        "truncates_its_results": "loses records",
        "accepts_first": "accept a record only after",
        "saves_its_offset_first": "save an offset only with its result",
    }
    failures = side_by_side(lambda name: verdict(service(name), grace=2, stall_for=4), patterns)
    assert_match(failures, patterns)


@pytest.mark.parametrize("signal", STOP_SIGNALS)
def test_a_commit_in_finally_is_found(signal):
    failures = side_by_side(lambda name: verdict(service(name), grace=2), ["commits_in_finally"], [signal])
    assert_match(failures, {"commits_in_finally": rf"with {SIGNAL_NAMES[signal]} .*#shut-down-safely.*seed=\d"})


def test_a_service_that_ignores_a_signal_is_killed_and_each_kill_is_logged(caplog):
    failures = side_by_side(lambda name: verdict(service(name), stop_timeout=0.2, seed=7), ["ignores_signals"])
    assert failures == {"ignores_signals": None}

    assert "the service still runs 0.2 s after" in caplog.text
    count = int(re.search(r"no input was lost in (\d+) kills: .*seed=7", caplog.text)[1])
    assert re.findall(r"kill number (\d+)", caplog.text) == [str(number + 1) for number in range(count)]


@pytest.mark.soak
def test_random_kills_find_a_gap_that_no_request_shows():
    assert "after the restart, and skipped it" in verdict(service("has_a_hidden_gap"), kills=10, grace=2)


def test_a_seed_repeats_its_moments():
    assert Schedule(1).draw_shares(10) == Schedule(1).draw_shares(10) != Schedule(2).draw_shares(10)


@pytest.mark.parametrize("cycle_s", [0.01, 0.1, 0.2, 0.3, 1, 2, 8])
def test_ten_moments_hit_either_half_of_a_cycle_99_times_in_100(cycle_s):
    def hit_halves(seed):
        delays_s = [find_delay_s(share, result_pause_s=cycle_s) for share in Schedule(seed).draw_shares(10)]
        return {delay_s % cycle_s < cycle_s / 2 for delay_s in delays_s}

    assert sum(len(hit_halves(seed)) == 2 for seed in range(1000)) >= 990


def test_dicts_are_encoded_with_the_schema_and_the_service_finds_the_registry():
    schema = {"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}]}
    failure = verdict(service("with_avro"), record=lambda n: {"id": n}, schema=schema)
    assert re.search(r"got \{'id': \d+\}", failure)
    assert "schema=" not in failure


def test_a_schema_is_suggested_if_the_service_has_got_inputs_without_one_and_used_none():
    assert re.search(r"no verdict: .*schema=", verdict(service("with_avro"), record=lambda n: {"id": n}), re.DOTALL)
    assert "schema=" not in verdict(python("raise SystemExit('no settings')"), record=lambda n: {"id": n})


def test_kafka_go_is_told_to_fetch_and_then_commit():
    library = library_of("billing@host (github.com/segmentio/kafka-go)", "")
    assert "FetchMessage" in str(early_commit_fix(library, is_share_group=False, is_transactional=False))


def test_a_repeated_result_fails_if_duplicates_are_forbidden():
    assert re.search(r"duplicates results.*\n +repeated: inputs? \d", verdict(service("safe"), duplicates=False))


def test_two_results_for_each_input_are_not_blamed_on_a_crash():
    assert "needed no crash" in verdict(service("writes_two_results"), duplicates=False)


def test_it_never_passes_in_vain():
    def no_table():
        raise LookupError("no such table")

    cases = {
        "can't be started.*no-such-program": (["no-such-program"], {}),
        "has exited with status 1.*no settings": (python("raise SystemExit('no settings')"), {}),
        "didn't read 'orders' within 1 s": (python("input()"), {"timeout": 1}),
        "reads as the group 'billing', not 'biling'": (service("safe"), {"group": "biling", "timeout": 10}),
        "stored no result for inputs 1, 2": (service("writes_nothing"), {"timeout": 10}),
        "raises LookupError.*no such table": (service("writes_nothing"), {"timeout": 10, "results": no_table}),
        "committed nothing": (service("never_commits"), {"timeout": 10}),
        "even without a crash": (service("filters"), {"grace": 2}),
        "has disappeared.*upsert": (service("upserts"), {}),
        "names input 7, which this test hasn't sent": (service("safe"), {"results": lambda: [7]}),
    }

    def crash(reason):
        command, arguments = cases[reason]
        return verdict(command, **arguments)

    assert_match(side_by_side(crash, cases), {reason: f"has no verdict: .*{reason}" for reason in cases})


@pytest.mark.soak
def test_a_service_that_rebuilds_its_results_may_take_longer_than_the_timeout():
    assert verdict(service("rebuilds_its_results"), timeout=10) is None


@pytest.mark.soak
def test_a_cluster_gives_both_verdicts():
    assert verdict(service("in_transactions"), new_broker=Cluster, duplicates=False) is None
    assert "loses records" in verdict(service("commits_first"), new_broker=Cluster, grace=2)


@pytest.mark.soak
def test_a_stall_that_blocks_nothing_fails_the_test():
    assert "stall had no effect" in verdict(service("assigned_with_commits"), stall=nullcontext, stall_for=5)


@pytest.mark.parametrize(
    "wrong",
    [
        {"command": "python billing.py"},
        {"record": lambda n: n},
        {"kills": 0},
        {"kills": 10**9},
        {"seed": "7"},
        {"stop_timeout": 0},
        {"results": []},
        {"results": lambda: [(1,)]},
        {"results": lambda: None},
        {"results": lambda: "12"},
        {"results": set, "duplicates": False},
        {"stall": nullcontext()},
        {"stall": lambda: (yield)},
        {"env": {"PORT": 80}},
        {"grace": 0},
    ],
)
def test_a_wrong_argument_is_named(walrus, wrong):
    with pytest.raises((TypeError, ValueError), match=f"^{next(iter(wrong))}.* must"):
        walrus.assert_survives_crashes(**{"command": service("safe"), **ARGUMENTS, **wrong})


def test_a_topic_with_records_is_refused(walrus):
    walrus.send("orders", b"1")
    with pytest.raises(ValueError, match="must be empty"):
        walrus.assert_survives_crashes(service("safe"), **ARGUMENTS)


def test_a_copy_of_the_environment_does_not_replace_the_brokers_address(walrus, monkeypatch, tmp_path):
    monkeypatch.setenv("KAFKA_BROKERS", "another cluster")
    command = python("import json, os; json.dump(dict(os.environ), open('variables', 'w'))")

    with pytest.raises(AssertionError, match="has exited"):
        walrus.assert_survives_crashes(command, cwd=tmp_path, env={**os.environ, "REGION": "north"}, **ARGUMENTS)

    variables = json.loads((tmp_path / "variables").read_text())
    assert variables["KAFKA_BROKERS"] == walrus.bootstrap_servers
    assert variables["REGION"] == "north"


@pytest.mark.posix("forks")
def test_a_service_that_escapes_its_kill_gets_no_verdict(walrus, tmp_path):
    try:
        with pytest.raises(AssertionError, match="has survived its kill"):
            walrus.assert_survives_crashes(service("as_daemon"), cwd=tmp_path, **ARGUMENTS)
    finally:
        psutil.Process(int((tmp_path / "daemon").read_text())).kill()


@pytest.mark.posix("forks")
def test_an_escaped_service_without_a_group_gets_no_verdict(tmp_path):
    pids = tmp_path / "daemons"
    try:
        failure = verdict(service("as_assigned_daemon"), group=None, env={"PIDS": pids})
    finally:
        for pid in pids.read_text().split():
            with suppress(psutil.NoSuchProcess):  # a worker that was still busy has died, since its folder is gone
                psutil.Process(int(pid)).kill()

    assert "has survived its kill" in str(failure)


def has_ended(pid):
    try:
        return psutil.Process(pid).status() == psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return True


def wait_for_end_of_service(folder):
    service_pid, worker_pid = map(int, (folder / "pids").read_text().split())
    eventually(lambda: has_ended(service_pid) and has_ended(worker_pid))


def test_ctrl_c_leaves_no_process(walrus, tmp_path):
    def interrupt():
        if walrus.records("orders"):
            raise KeyboardInterrupt
        return []

    arguments = ARGUMENTS | {
        "results": interrupt,
        "record": lambda n: {"id": n},
        "key": str,
        "headers": lambda n: {"number": str(n)},
    }
    with pytest.raises(KeyboardInterrupt):
        walrus.assert_survives_crashes(service("with_worker_process"), cwd=tmp_path, **arguments)

    wait_for_end_of_service(tmp_path)
    first = walrus.records("orders")[0]
    assert first.value == b'{"id": 1}'
    assert first.key == first.header("number") == b"1"


def test_a_test_that_dies_leaves_no_process(tmp_path):
    program = """
import os, sys
from walrusmq.testing import Broker

with Broker() as broker:
    broker.assert_survives_crashes(
        sys.argv[1:], group="billing", topic="orders", record=lambda n: os._exit(7), results=list
    )
"""
    assert subprocess.call([*python(program), *service("with_worker_process")], cwd=tmp_path) == 7
    wait_for_end_of_service(tmp_path)


def test_inputs_with_keys_wait_until_a_share_group_has_begun_in_every_partition(monkeypatch):
    monkeypatch.setattr(CrashTest, "_crash_at_each_moment", CrashTest._crash_before_first_commit)
    assert verdict(service("in_share_group"), new_broker=Cluster, key=str) is None
