"""The services and tests on the page "Does my service lose records?" do what it says, and so does the README's."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from support.clients.crash_tests import service, side_by_side, verdict
from support.processes.postgresql import running_postgresql

from walrusmq.runtime.system.process_tree import STOP_SIGNALS
from walrusmq.testing import Broker

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]

ROOT = Path(__file__).parents[2]
PAGE = (ROOT / "docs/guides/at-least-once.md").read_text()
#: What a service with each library's defaults doesn't have.
PRECAUTIONS = {
    "confluent-kafka": r'"enable.auto.commit": False, |consumer.commit\(.*',
    "kafka-python": r"enable_auto_commit=False, |consumer.commit\(\)|\.get\(\)",
    "aiokafka": r"enable_auto_commit=False, |await consumer.commit\(\)",
    "FastStream": r"ack_policy=AckPolicy.NACK_ON_ERROR, ",
}


def safe_service(library):
    return re.search(rf"### {library}\n.*?```python\n(.*?)```", PAGE, re.DOTALL)[1]


def service_with_defaults(library):
    return re.sub(PRECAUTIONS[library], "", safe_service(library))


def file_on_page(name):
    return re.search(rf"```python\n# {name}\n(.*?)```", PAGE, re.DOTALL)[1]


def order(number):
    return json.dumps({"id": number})


def run_pytest(folder, test, *, cwd=None, **variables):
    """Run a test as a user would, and return pytest's output."""
    (folder / "test_billing.py").write_text(test)
    plugins = {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTEST_PLUGINS": "walrusmq.pytest_plugin"}
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", "-W", "error::UserWarning", folder],
        cwd=cwd or folder,
        env=os.environ | plugins | variables,
        capture_output=True,
        text=True,
        timeout=280,
    )
    return done.stdout + done.stderr


def quick_verdict(program, hold_s):
    """The quick check's failure for a program, or None."""
    with Broker() as broker:
        broker.create_topic("orders")
        broker.create_topic("invoices")
        environment = {**os.environ, "KAFKA_BOOTSTRAP_SERVERS": broker.bootstrap_servers}

        with subprocess.Popen([sys.executable, "-c", program], env=environment) as process:
            try:
                with broker.assert_at_least_once("billing", timeout=60, hold_for=hold_s):
                    broker.send("orders", order(42))
                assert [json.loads(record.value) for record in broker.records("invoices")] == [{"id": 42}]
            except AssertionError as error:
                return str(error)
            finally:
                process.kill()
    return None


@pytest.mark.parametrize(
    ("kills", "signals"), [(1, STOP_SIGNALS[:1]), pytest.param(10, STOP_SIGNALS, marks=pytest.mark.soak)]
)
def test_each_safe_service_survives_crashes(kills, signals, caplog):
    def crash(library):
        return verdict([sys.executable, "-c", safe_service(library)], record=order, kills=kills, stop_timeout=45)

    assert side_by_side(crash, PRECAUTIONS, signals) == dict.fromkeys(PRECAUTIONS)
    assert "still runs" not in caplog.text


@pytest.mark.soak
@pytest.mark.parametrize("libraries", [["confluent-kafka"], pytest.param(list(PRECAUTIONS), marks=pytest.mark.soak)])
def test_the_defaults_lose_records_in_a_crash(libraries):
    def crash(library):
        return verdict([sys.executable, "-c", service_with_defaults(library)], record=order, stall_for=12, grace=2)

    failures = side_by_side(crash, libraries)
    for library, failure in failures.items():
        assert f"at-least-once.md#{library.lower()}\n" in failure

    headline, _, _, _, fix, *_ = failures["confluent-kafka"].splitlines()
    assert f"```text\nAssertionError: {headline}\n" in PAGE
    assert f"\n{fix}\n```" in PAGE


@pytest.mark.filterwarnings("error::UserWarning")
def test_the_quick_check_tells_each_safe_service_from_the_defaults():
    # A busy machine may delay a losing service's commit. The check ends as soon as that comes.
    holds_s = {safe_service(library): 6 for library in PRECAUTIONS}
    holds_s |= {service_with_defaults(library): 30 for library in PRECAUTIONS}
    failures = side_by_side(lambda program: quick_verdict(program, holds_s[program]), holds_s)

    for library in PRECAUTIONS:
        assert failures[safe_service(library)] is None

        failure = failures[service_with_defaults(library)]
        assert "loses records" in failure
        assert f"library:    {library}\n" in failure
        assert f"docs/guides/at-least-once.md#{library.lower()}\n" in failure


def test_the_quick_check_on_the_page_passes_for_a_safe_service(tmp_path):
    (tmp_path / "billing.py").write_text(safe_service("confluent-kafka"))
    output = run_pytest(tmp_path, file_on_page("test_billing_quickly.py"))
    assert "\n1 passed" in output, output


@pytest.mark.soak
def test_the_readme_shows_the_pages_test_and_it_passes_as_pasted(tmp_path):
    test = file_on_page("test_billing.py").replace('"billing.py"', '"examples/billing.py"')
    assert f"```python\n{test}```" in (ROOT / "README.md").read_text()

    (tmp_path / "pytest.ini").touch()
    output = run_pytest(tmp_path, test, cwd=ROOT)
    assert "\n1 passed" in output, output
    assert re.search(r"::test_no_order_is_lost: no input was lost in \d+ kills: .* 3 with Ctrl-C.*seed=\d", output)


@pytest.mark.posix("starts PostgreSQL")
def test_a_loss_in_postgresql_is_found_and_the_mended_service_passes(tmp_path):
    psycopg = pytest.importorskip("psycopg")
    test = file_on_page("test_billing_database.py").replace("stall=", "kills=1, grace=3, stall_for=3, stall=")

    def crash(name):
        with psycopg.connect(f"{server}/postgres", autocommit=True) as db:
            db.execute(f"create database {name}")
        with psycopg.connect(f"{server}/{name}") as db:
            db.execute("create table invoices (order_id integer)")

        folder = tmp_path / name
        folder.mkdir()
        command = repr([str(word) for word in service(name)])
        own_test = test.replace('[sys.executable, "billing.py"]', command)
        return run_pytest(folder, own_test, TEST_DATABASE_URL=f"{server}/{name}")

    with running_postgresql() as server:
        losing, mended = side_by_side(crash, ["postgresql_with_timer", "postgresql_mended"]).values()

    assert "was committed before its result was stored" in losing, losing
    assert "\n1 passed" in mended, mended
