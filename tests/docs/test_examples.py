"""Each example runs unchanged."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest
from support.clients.crash_tests import side_by_side, verdict

from walrusmq.testing import Broker

pytestmark = pytest.mark.slow

EXAMPLES = Path(__file__).parents[2] / "examples"
IN_THE_README = "billing.py"
"""It runs forever. The README's crash test runs it."""
PRINTED = {
    "dead_letters.py": "charged 10\ncharged 30\nset aside b'plenty' from offset b'1'\n",
    "exactly_once.py": "trying again: the price list didn't answer\n"
    "invoice for tea\ninvoice for milk\ninvoice for sugar\n",
    "faststream_app.py": "Welcome, Ada!\n",
    "job_queue.py": "orca.png: rejected\npuffin.png: resized in attempt 1\n"
    "seal.png: resized in attempt 2\nwalrus.png: resized in attempt 1\n",
    "replay.py": "alone: b'45 minutes ago'\nalone: b'5 minutes ago'\ngroup: b'5 minutes ago'\n",
    "typed_events.py": "order 1: paid 19.99\norder 1: shipped by sledge\n",
    "word_count.py": "the 4\nwalrus 2\n",
}


def python(*arguments: str, **environment: str) -> str:
    done = subprocess.run(
        [sys.executable, *arguments],
        cwd=EXAMPLES,
        env=os.environ | environment,
        capture_output=True,
        text=True,
        timeout=100,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.parametrize("name", sorted({path.name for path in EXAMPLES.glob("*.py")} - {IN_THE_README}))
def test_the_program_prints_what_it_should(name: str, walrus: Broker) -> None:
    addresses = {"KAFKA_BOOTSTRAP_SERVERS": walrus.bootstrap_servers, "SCHEMA_REGISTRY_URL": walrus.schema_registry_url}
    assert python(name, **addresses) == PRINTED[name]


def test_the_fastapi_service_passes_its_tests(tmp_path: Path) -> None:
    assert "3 passed" in python("-m", "pytest", "-p", "no:cacheprovider", f"--basetemp={tmp_path}", "fastapi_service")


def test_the_fastapi_worker_passes_its_tests(tmp_path: Path) -> None:
    assert "2 passed" in python("-m", "pytest", "-p", "no:cacheprovider", f"--basetemp={tmp_path}", "fastapi_worker")


#: These examples end when their input does. Each program keeps one's consumer running, and makes its results durable.
AS_SERVICES = {
    "dead_letters": """
sys.stdout = open("results.txt", "a", buffering=1)
while True:
    asyncio.run(example.charge_payments())
""",
    "exactly_once": """
while True:
    asyncio.run(example.write_invoices())
""",
    "faststream_app": """
example.app.exit = lambda: None
asyncio.run(example.app.run())
""",
    "job_queue": """
file = open("results.txt", "a", buffering=1)
example.outcomes = types.SimpleNamespace(append=lambda outcome: print(outcome, file=file))
while True:
    asyncio.run(example.work())
""",
}


@pytest.mark.soak
def test_each_example_with_a_group_and_results_survives_crashes() -> None:
    arguments = {
        "dead_letters": {"group": "cashier", "topic": "payments"},
        "exactly_once": {"group": "invoicing", "duplicates": False},
        "faststream_app": {
            "group": "greeter",
            "topic": "sign-ups",
            "output": "welcomes",
            "record": lambda n: json.dumps({"name": str(n)}),
        },
        "job_queue": {"group": "resizers", "topic": "pictures", "record": lambda n: json.dumps([n, 640])},
    }

    def crash(name: str) -> str | None:
        program = f"import asyncio, sys, types, {name} as example\n{AS_SERVICES[name]}"
        return verdict([sys.executable, "-c", program], env={"PYTHONPATH": EXAMPLES}, **arguments[name])

    assert side_by_side(crash, AS_SERVICES) == dict.fromkeys(AS_SERVICES)
