"""A command commits only the records that it has written out, however it ends."""

import contextlib
import os
import select
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest
from confluent_kafka import Producer
from support.waiting import PROCESS_PATIENCE_S

from walrusmq.blocking import Admin, Consumer
from walrusmq.testing import Broker

pytestmark = [pytest.mark.slow, pytest.mark.laptop]

RECORDS = 3000
LINE_BYTES = 100
"""Together, several times what a pipe holds."""
JOBS, JOB_S = 120, 0.2
COMMIT_OFTEN = "import walrusmq.cli.consume.command as c; c.COMMIT_INTERVAL_S = 0; c.CHECK_INTERVAL_S = 0.02"
linux_only = pytest.mark.skipif(sys.platform != "linux", reason="needs /dev/full, or a pipe that tells its writer")


@pytest.fixture(scope="module", autouse=True)
def topics(broker: Broker) -> None:
    producer = Producer({"bootstrap.servers": broker.bootstrap_servers})
    for topic, records in (("many", RECORDS), ("few", 10)):
        broker.create_topic(topic)
        for number in range(records):
            producer.produce(topic, str(number).ljust(LINE_BYTES - 1))
    assert producer.flush(PROCESS_PATIENCE_S) == 0


@pytest.fixture
def group(request: pytest.FixtureRequest) -> str:
    return request.node.name


@contextlib.contextmanager
def running(broker: Broker, *words: str, before: str = "pass", stdout=subprocess.PIPE) -> Iterator[subprocess.Popen]:
    code = f"{before}; import sys; from walrusmq.cli import main; sys.exit(main())"
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONUNBUFFERED"}
    command = [sys.executable, "-c", code, *words, "--bootstrap", broker.bootstrap_servers]
    with subprocess.Popen(command, stdout=stdout, stderr=subprocess.PIPE, env=environment, bufsize=0) as process:
        try:
            yield process
        finally:
            process.kill()


def committed(broker: Broker, group: str) -> int:
    found = broker.groups.get(group)
    return sum(found.offsets.values()) if found else 0


def wait_for_output(process: subprocess.Popen) -> None:
    assert select.select([process.stdout], [], [], PROCESS_PATIENCE_S)[0]


@linux_only
@pytest.mark.parametrize("words", [("consume", "few", "--group"), ("get", "few", "--cursor")], ids=["consume", "get"])
@pytest.mark.parametrize("fault", ["closed", "unread", "full"])
def test_nothing_is_committed_if_nothing_gets_out(broker: Broker, group: str, words: tuple, fault: str) -> None:
    with (
        open("/dev/full", "wb") as full,
        running(broker, *words, group, stdout=full if fault == "full" else subprocess.PIPE) as process,
    ):
        if fault == "unread":
            wait_for_output(process)
        if fault != "full":
            process.stdout.close()
        assert process.wait(PROCESS_PATIENCE_S) == (1 if fault == "full" else 141)
    assert committed(broker, group) == 0


def test_a_disk_that_fills_up_commits_the_whole_lines_on_it(broker: Broker, group: str, tmp_path) -> None:
    limit = f"import resource; resource.setrlimit(resource.RLIMIT_FSIZE, ({LINE_BYTES * 7 + 50},) * 2)"
    with (
        (tmp_path / "out").open("wb") as file,
        running(broker, "consume", "many", "-g", group, before=limit, stdout=file) as process,
    ):
        assert process.wait(PROCESS_PATIENCE_S) == 1
    assert committed(broker, group) == (tmp_path / "out").read_bytes().count(b"\n") == 7


@pytest.mark.parametrize(
    "words", [["many"], ["few", "--follow"], ["few"]], ids=["much-is-left", "following", "all-was-read"]
)
def test_records_that_head_drops_are_not_committed(broker: Broker, group: str, words: list[str]) -> None:
    patient = "import walrusmq.cli.consume.command as c; c.LEAVING_READER_S = 60"
    with running(broker, "consume", *words, "-g", group, before=patient) as process:
        process.stdout.read(8192)
        process.stdout.close()
        assert process.wait(PROCESS_PATIENCE_S) == 141
        assert b"--max" in process.stderr.read()
    assert committed(broker, group) == 0


@linux_only
@pytest.mark.parametrize("stop", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP], ids=lambda each: each.name)
def test_a_signal_stops_a_blocked_command_and_commits_what_was_read(broker: Broker, group: str, stop) -> None:
    quick = "import walrusmq.cli.consume.record_output as o; o.BRIEF_WAIT_S = 0.05"
    with running(broker, "consume", "many", "-g", group, before=quick) as process:
        assert [len(process.stdout.read(size)) for size in (LINE_BYTES,) * 3 + (1,)] == [LINE_BYTES] * 3 + [1]
        process.send_signal(stop)
        assert process.wait(PROCESS_PATIENCE_S) == 128 + stop

    assert committed(broker, group) == 3
    assert not broker.groups[group].members


@linux_only
def test_commits_while_following_keep_behind_a_slow_reader(broker: Broker, group: str) -> None:
    with running(broker, "consume", "many", "-g", group, "--follow", before=COMMIT_OFTEN) as process:
        for lines in (1, 2, 3):
            assert len(process.stdout.read(LINE_BYTES)) == LINE_BYTES
            broker.wait_for(lambda lines=lines: committed(broker, group) >= lines, timeout=PROCESS_PATIENCE_S)
            assert committed(broker, group) == lines


def test_after_a_rebalance_the_next_member_continues_after_the_printed_records(broker: Broker, group: str) -> None:
    never = "import walrusmq.cli.consume.command as c; c.COMMIT_INTERVAL_S = 999"
    with running(broker, "consume", "few", "-g", group, "--follow", before=never) as process:
        for _ in range(10):
            process.stdout.readline()
        with Consumer(broker.bootstrap_servers, "few", group=group, assignors=["range"], enable_auto_commit=False):
            assert committed(broker, group) == 10
        process.terminate()
        assert process.communicate(timeout=PROCESS_PATIENCE_S) == (b"", b"")
        assert process.returncode == 0


def work(process: subprocess.Popen, done: list[bytes]) -> None:
    """Read as a shell's ``while read`` does, with jobs that take a while."""
    for line in process.stdout:
        done.append(line)
        time.sleep(JOB_S)


@linux_only
@pytest.mark.parametrize("flag", ["--group", "--share-group"])
def test_two_shell_workers_share_the_jobs_and_run_each_once(flag: str) -> None:
    """The second joins while the first has lines in its pipe. All jobs together take much longer than a lock."""
    locks = {"group.share.record.lock.duration.ms": 2000, "group.share.min.record.lock.duration.ms": 1000}
    with Broker(**locks) as broker, ThreadPoolExecutor() as pool, contextlib.ExitStack() as stack:
        broker.create_topic("jobs", partitions=2)
        jobs = [b"%d\n" % number for number in range(JOBS)]
        for number, job in enumerate(jobs):
            broker.send("jobs", job.strip(), partition=number % 2)

        workers = []
        for _ in range(2):
            process, done = stack.enter_context(running(broker, "consume", "jobs", flag, "g", "--follow")), []
            workers.append((process, done, pool.submit(work, process, done)))
            broker.wait_for(lambda done=done: done, timeout=PROCESS_PATIENCE_S)
        broker.wait_for(lambda: broker.lag("g") == 0, timeout=PROCESS_PATIENCE_S)

        for process, _, working in workers:
            process.terminate()
            working.result(PROCESS_PATIENCE_S)
            assert (process.wait(PROCESS_PATIENCE_S), process.stderr.read()) == (0, b"")
        assert sorted(line for _, done, _ in workers for line in done) == sorted(jobs)


@linux_only
@pytest.mark.parametrize("flag", ["--group", "--share-group"])
@pytest.mark.parametrize("follow", [[], ["--follow"]], ids=["to-the-end", "following"])
def test_a_worker_that_is_stopped_amid_its_jobs_prints_no_advice_for_programs(broker, flag, follow) -> None:
    with running(broker, "consume", "many", flag, f"{flag}{follow}", *follow) as process:
        for _ in range(4):
            process.stdout.readline()
        process.terminate()
        assert process.wait(PROCESS_PATIENCE_S) == (0 if follow else 143)
        assert process.stderr.read() == b""


@linux_only
@pytest.mark.parametrize("flag", ["--group", "--share-group"])
def test_the_job_that_ctrl_c_cuts_short_comes_again(broker, flag) -> None:
    with running(broker, "consume", "few", flag, f"cut{flag}", "--follow") as process:
        *_, cut_short = (process.stdout.readline() for _ in range(3))
        wait_for_output(process)
        time.sleep(JOB_S * 3)
        process.send_signal(signal.SIGSTOP)  # so both ends of the pipe get the signal at one moment
        process.send_signal(signal.SIGINT)
        process.stdout.close()
        process.send_signal(signal.SIGCONT)
        assert process.wait(PROCESS_PATIENCE_S) == 0

    with running(broker, "consume", "few", flag, f"cut{flag}") as process:
        assert cut_short in process.communicate(timeout=PROCESS_PATIENCE_S)[0]


def test_a_topic_that_is_deleted_halfway_is_no_success(broker: Broker) -> None:
    for _ in range(8):  # more than a consumer fetches ahead
        broker.send("doomed", b"x" * 900_000)
    with running(broker, "consume", "doomed") as process, Admin(broker.bootstrap_servers) as admin:
        wait_for_output(process)
        admin.delete_topic("doomed")
        _, told = process.communicate(timeout=PROCESS_PATIENCE_S)
    assert process.returncode == 1
    assert b"doomed" in told
