"""The images that these tests run. They need a Docker engine, and are skipped without one."""

import fcntl
import io
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import docker
import pytest
from docker.errors import BuildError, DockerException, ImageNotFound
from support.external import isolation
from support.processes.pages import released_commits

SOURCES = Path(__file__).parents[2]


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Mark the tests of this folder. ``-m containers`` selects all of them but the long runs."""
    for item in items:
        if item.path.parent == Path(__file__).parent:
            item.add_marker(pytest.mark.slow)
            item.add_marker(pytest.mark.timeout(600))
            if item.get_closest_marker("soak") is None:
                item.add_marker(pytest.mark.containers)


def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo[None]) -> None:
    """Show the logs of this process's running containers when a test fails."""
    from testcontainers.core.labels import LABEL_SESSION_ID, SESSION_ID

    if call.excinfo is not None and (engine := item.funcargs.get("engine")):
        for container in engine.containers.list(filters={"label": f"{LABEL_SESSION_ID}={SESSION_ID}"}):
            item.add_report_section(call.when, f"stdout of {container.name}", container.logs(tail=20).decode())


@pytest.fixture(scope="session")
def engine() -> Iterator[docker.DockerClient]:
    try:
        client = docker.from_env()
        client.ping()
    except DockerException as error:
        pytest.skip(f"needs Docker: {error}")
    with isolation.isolated(client):
        yield client
    client.close()


@pytest.fixture(scope="session")
def base_image(engine: docker.DockerClient) -> str:
    """The name of the Dockerfile's base image, which is available locally or can be pulled."""
    (name,) = re.findall(r"^ARG PYTHON_IMAGE=(\S+)$", (SOURCES / "Dockerfile").read_text(), re.MULTILINE)
    try:
        engine.images.get(name)
    except ImageNotFound:
        try:
            engine.images.pull(name)
        except DockerException as error:
            pytest.skip(f"needs the image {name}, which can't be pulled: {error}")
    return name


@pytest.fixture(scope="session")
def image(engine: docker.DockerClient, base_image: str) -> str:
    """The id of the image. One process builds it from the sources, and the others find it in Docker's cache."""
    with Path(tempfile.gettempdir(), f"walrusmq-image-{os.getuid()}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        return _build(engine, path=str(SOURCES), tag="walrusmq")


@pytest.fixture(scope="session")
def earlier_image(engine: docker.DockerClient, base_image: str) -> str:
    """The image of the last release, on today's base image."""
    if shutil.which("git") is None or not (SOURCES / ".git").exists():
        pytest.skip("needs a Git clone")

    commit = released_commits()[-1]
    archive = subprocess.run(["git", "archive", commit], cwd=SOURCES, capture_output=True)
    if archive.returncode:
        pytest.skip(f"needs the commit {commit}: run `git fetch --unshallow`")

    sources = io.BytesIO(archive.stdout)
    arguments = {"PYTHON_IMAGE": base_image}
    return _build(engine, fileobj=sources, custom_context=True, buildargs=arguments, tag="walrusmq:earlier")


@pytest.fixture(scope="session")
def prometheus_program() -> str:
    """This machine's Prometheus. Tests mount it into the base image, so that they need no image registry."""
    path = shutil.which("prometheus")
    if path is None or sys.platform != "linux":
        pytest.skip("needs prometheus, on Linux")
    return path


@pytest.fixture(scope="session")
def program() -> list[str]:
    """The command that runs Docker Compose."""
    for words in (["docker", "compose"], ["docker-compose"]):
        if shutil.which(words[0]) and not subprocess.run([*words, "version"], capture_output=True).returncode:
            return words
    pytest.skip("needs Docker Compose")


def _build(engine: docker.DockerClient, **options: object) -> str:
    try:
        built, _ = engine.images.build(rm=True, **options)
    except BuildError as error:
        pytest.fail("".join(str(line.get("stream", "")) for line in error.build_log) + str(error))
    return built.id
