"""Testcontainers' Kafka modules for other languages start our image."""

import os
import subprocess
import uuid
from collections.abc import Callable, Iterator

import docker
import pytest
from interop.compat.programs import Client, NotHere, Workshop
from support.external import isolation
from support.external.containers import run

from benchmarks.containers import until

#: Without these, the libraries would pull images of their own: to clean up, to check Docker, and to find its host.
VARIABLES = {
    "TESTCONTAINERS_RYUK_DISABLED": "true",
    "TESTCONTAINERS_CHECKS_DISABLE": "true",
    "TESTCONTAINERS_HOST_OVERRIDE": "localhost",
}
RUN_TIMEOUT_S = 240
soak = pytest.mark.soak


@pytest.fixture
def tagged(engine: docker.DockerClient, image: str) -> Iterator[Callable[[str], str]]:
    """Gives the image a name with a tag."""
    names = []

    def tag_image(tag: str) -> str:
        names.append(f"walrusmq-{uuid.uuid4().hex}:{tag}")
        engine.images.get(image).tag(names[-1])
        return names[-1]

    yield tag_image
    for name in names:
        engine.images.remove(name, force=True, noprune=True)


@pytest.mark.parametrize(
    ("language", "tag", "variant"),
    [
        pytest.param("java", "latest", "apache", marks=soak),
        pytest.param("java", "latest", "confluent", marks=soak),
        pytest.param("java", "latest", "deprecated", marks=soak),
        pytest.param("java", "8.0.0", "deprecated-kraft", marks=soak),
        pytest.param("go", "latest", "", marks=soak),
        pytest.param("node", "8.0.0", "kraft", marks=soak),
        ("node", "0.8.0", "zookeeper"),
    ],
)
def test_a_kafka_module_starts_the_image_and_stores_and_reads_a_record(
    language: str, tag: str, variant: str, engine: docker.DockerClient, tagged: Callable[[str], str], workshop: Workshop
) -> None:
    try:
        command = workshop.command(Client(language, lambda: "as pinned", "round-trip", f"testcontainers_{language}"))
    except NotHere as reason:
        pytest.skip(str(reason))

    with isolation.publishing_network(engine) as network:
        done = subprocess.run(
            [*command, tagged(tag), network, variant],
            env=os.environ | VARIABLES,
            capture_output=True,
            text=True,
            timeout=RUN_TIMEOUT_S,
            check=False,
        )

    assert (done.returncode, done.stdout.splitlines()[-1:]) == (0, ["hello"]), done.stdout + done.stderr


def test_a_start_script_can_be_written_where_the_module_for_rust_puts_it(
    engine: docker.DockerClient, image: str
) -> None:
    script = "/opt/kafka/testcontainers_start.sh"
    waiting = f"until [ -s {script} ]; do sleep 0.1; done; chmod 755 {script} && {script}"
    node = engine.containers.run(image, ["-c", waiting], entrypoint="bash", detach=True)
    try:
        run(node, "sh", "-c", f"echo /etc/kafka/docker/run > {script}")
        until(lambda: b"Kafka Server started" in node.logs(stderr=False))
    finally:
        node.remove(force=True, v=True)
