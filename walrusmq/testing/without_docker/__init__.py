"""``pytest --walrus-containers``: testcontainers' Kafka and Redpanda classes start a test broker instead of Docker.

The classes of testcontainers, and a test's subclasses of them, still run their own code. Only the layer that talks to
Docker is replaced.

- ``library`` puts that layer between the two classes and their base class.
- ``local_container`` stands for Docker's container object, and owns the broker.
- ``start_script``, ``ports`` and ``files`` turn a container's set-up into variables that fit this machine.
"""


class NeedsDocker(RuntimeError):
    """A test has asked for something that only a real container can do."""


def needs_docker(action: str, advice: str = "run this test without that option") -> NeedsDocker:
    """The error for an action such as "join a Docker network"."""
    return NeedsDocker(f"with --walrus-containers, the broker runs without Docker, so it can't {action}: {advice}")
