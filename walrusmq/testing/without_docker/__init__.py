"""``pytest --walrus-containers``: testcontainers starts a test broker in place of a container of Kafka or Redpanda.

The classes of testcontainers, and a test's subclasses of them, still run their own code. Only the layer that talks to
Docker is replaced.

- ``library`` puts that layer between a container's class and ``DockerContainer``.
- ``docker_checks`` lets a suite's check for Docker pass, and ``summary`` says at the end what was served.
- ``local_container`` stands for Docker's container object, and owns the broker. ``exec_tools`` runs its tools.
- ``start_script``, ``ports`` and ``files`` turn a container's set-up into variables that fit this machine.
"""

from collections import Counter

#: How many containers of Kafka or Redpanda this process has ``served``, and how many it has ``left`` to Docker.
COUNTS: Counter[str] = Counter()


class NeedsDocker(RuntimeError):
    """A test has asked for something that only a real container can do."""


def needs_docker(action: str, advice: str = "run this test without that option") -> NeedsDocker:
    """The error for an action such as "join a Docker network"."""
    return NeedsDocker(f"with --walrus-containers, the broker runs without Docker, so it can't {action}: {advice}")
