"""The manual's service containers for GitHub Actions and GitLab, started as their runners start them."""

import re
from typing import Any

import docker
import yaml
from support.clients.confluent import consume_values, produce_values
from support.processes.broker_process import free_port
from support.processes.pages import text_of

from benchmarks.containers import until

PAGE = "docs/guides/testing.md#run-existing-tests-without-docker"


def services_for(system: str) -> Any:
    found = re.search(rf"(?s)In {system}, .*?```yaml\n(.*?)```", text_of(PAGE))
    assert found
    return yaml.safe_load(found[1])["services"]


def test_a_job_in_gitlab_reaches_the_service_by_its_alias(engine: docker.DockerClient, image: str) -> None:
    (service,) = services_for("GitLab")
    # GitLab also gives the job's variables to its services.
    variables = {"KAFKA_BOOTSTRAP_SERVERS": "kafka:9092", "WALRUS_BOOTSTRAP": "kafka:9092"}
    node = engine.containers.run(
        image, hostname=service["alias"], environment=variables | service["variables"], detach=True
    )
    try:
        until(lambda: b" ready on " in node.logs())
        script = "walrusmq produce greetings hello >&2 && walrusmq consume greetings"
        assert engine.containers.run(image, ["sh", "-c", script], environment=variables, remove=True) == b"hello\n"
    finally:
        node.remove(force=True, v=True)


def test_a_step_in_github_actions_reaches_the_healthy_service_on_localhost(
    engine: docker.DockerClient, image: str
) -> None:
    (service,) = services_for("GitHub Actions").values()
    assert service["ports"] == ["9092:9092"]

    # Another program may have 9092 on this machine, so both sides move to a free port.
    port = free_port()
    variables = {"KAFKA_LISTENERS": f"PLAINTEXT://:{port}", "GITHUB_ACTIONS": "true", "CI": "true"}
    node = engine.containers.run(image, ports={port: port}, environment=variables, detach=True)
    try:
        until(lambda: engine.containers.get(node.id).health == "healthy")
        produce_values(f"localhost:{port}", "greetings", [b"hello"])
        assert consume_values(f"localhost:{port}", "greetings", 1) == [b"hello"]
    finally:
        node.remove(force=True, v=True)
