"""The page "Does my service lose records?" gives the right verdict for each of its programs."""

import os
import re
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from walrusmq.testing import Broker

pytestmark = pytest.mark.slow

PAGE = (Path(__file__).parents[2] / "docs" / "at-least-once.md").read_text()
LIBRARIES = ("confluent-kafka", "kafka-python", "aiokafka", "FastStream")


def programs_under(heading):
    section = re.split(r"\n#{2,3} ", PAGE.partition(f"## {heading}\n")[2])[0]
    return re.findall(r"```python\n(.*?)```", section, re.DOTALL)


def verdict(program):
    """The check's failure for a program, or None."""
    with Broker() as broker:
        broker.create_topic("orders")
        broker.create_topic("invoices")
        environment = {**os.environ, "KAFKA_BOOTSTRAP_SERVERS": broker.bootstrap_servers}
        with subprocess.Popen([sys.executable, "-c", program], env=environment) as service:
            try:
                # A busy machine may delay a losing service's commit. The check ends as soon as that comes.
                with broker.assert_at_least_once("billing", timeout=60, hold_for=6 if is_safe(program) else 30):
                    broker.send("orders", b"42")
                assert [record.value for record in broker.records("invoices")] == [b"42"]
            except AssertionError as error:
                return str(error)
            finally:
                service.kill()
    return None


def is_safe(program):
    return f"{program}```" in "".join(re.findall(r"This is safe.*?```python.*?```", PAGE, re.DOTALL))


def test_each_library_has_a_losing_and_a_safe_form():
    programs = [program for library in LIBRARIES for program in programs_under(library)]
    with ThreadPoolExecutor(len(programs)) as threads:  # they mostly wait for their timers
        verdicts = list(threads.map(verdict, programs))
    assert verdicts[1::2] == [None] * len(LIBRARIES)
    for library, failure in zip(LIBRARIES, verdicts[::2], strict=True):
        assert "loses records" in failure
        assert f"library:    {library}\n" in failure
        assert failure.endswith(f"docs/at-least-once.md#{library.lower()}")
    assert f"```text\nAssertionError: {verdicts[0]}\n```" in PAGE


def test_the_tests_on_the_page_pass_for_a_safe_service(tmp_path):
    tests = "".join(re.findall(r"```python\n# test_billing.py.*?\n(.*?)```", PAGE, re.DOTALL))
    (tmp_path / "test_billing.py").write_text(tests)
    (tmp_path / "billing.py").write_text(programs_under("confluent-kafka")[1])
    plugins = {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTEST_PLUGINS": "walrusmq.pytest_plugin"}
    command = [sys.executable, "-m", "pytest", "-q"]
    done = subprocess.run(command, cwd=tmp_path, env=os.environ | plugins, capture_output=True, text=True, timeout=100)
    assert f"\n{tests.count('def test_')} passed" in done.stdout, done.stdout + done.stderr


def test_the_readme_shows_the_pages_test():
    readme = (Path(__file__).parents[2] / "README.md").read_text()
    shown = re.search(r"def test_no_order_is_lost.*?(?=```)", readme, re.DOTALL)[0]
    assert re.sub(r"  # .*", "", shown) in PAGE
