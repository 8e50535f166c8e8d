"""What all tests share: the order in which they run, no deadlines, and programs of clients in other languages."""

from __future__ import annotations

import compileall
import os
import signal
from pathlib import Path

import pytest
from clients.compat.programs import Workshop
from hypothesis import settings

import walrusmq

# testcontainers reads these at its import. The tests remove their containers themselves. Docker runs on this machine.
os.environ.setdefault("TESTCONTAINERS_RYUK_DISABLED", "true")
os.environ.setdefault("TESTCONTAINERS_CONNECTION_MODE", "docker_host")

os.environ.setdefault("MAVEN_OPTS", "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC")  # cheaper for short runs
settings.register_profile("without_deadline", deadline=None)
settings.load_profile("without_deadline")  # an example that takes long on a busy machine is no fault


def pytest_configure(config: pytest.Config) -> None:
    """Compile the sources once. Without that, hundreds of brokers would do it where Python may not write bytecode."""
    signal.signal(signal.SIGINT, signal.default_int_handler)  # in a background job, children would ignore Ctrl-C
    if not hasattr(config, "workerinput"):
        for part in Path(walrusmq.__path__[0]).iterdir():
            if part.is_dir():
                compileall.compile_dir(part.resolve(), quiet=1)


@pytest.fixture(scope="session")
def workshop(tmp_path_factory: pytest.TempPathFactory, request: pytest.FixtureRequest) -> Workshop:
    """Builds each toolchain's programs once for all workers: they share the folder above their own."""
    own = tmp_path_factory.getbasetemp()
    return Workshop((own.parent if hasattr(request.config, "workerinput") else own) / "workshop")


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Run the quick tests first, so that a plain mistake shows within a minute; then those that may take longest."""

    def place(item: pytest.Item) -> tuple[bool, float]:
        limit = item.get_closest_marker("timeout")
        return item.get_closest_marker("slow") is not None, -limit.args[0] if limit else 0

    items.sort(key=place)
