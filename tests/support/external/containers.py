"""Inspects containers from the host."""

import json
from urllib.error import HTTPError
from urllib.parse import urlencode
from urllib.request import urlopen

from docker.models.containers import Container

from benchmarks.containers import HTTP_PORT, PATIENCE_S, until

PROMETHEUS_PORT = 9090


def run(container: Container, *command: str) -> str:
    """Run a command in the container, and return its standard output. It must succeed."""
    code, (output, errors) = container.exec_run(command, demux=True)
    assert code == 0, (command, output, errors)
    return (output or b"").decode()


def get(container: Container, path: str, port: int = HTTP_PORT) -> tuple[int, str]:
    """Status and text of a page on a published port. The status is 0 if nothing answers."""
    published = container.client.api.port(container.id, port)
    try:
        with urlopen(f"http://127.0.0.1:{published[0]['HostPort']}{path}", timeout=PATIENCE_S) as page:
            return page.status, page.read().decode()
    except HTTPError as refusal:
        return refusal.code, refusal.read().decode()
    except OSError as error:
        return 0, str(error)


def has_all_replicas(container: Container, topic: str, node_id: int) -> bool:
    """Whether no segment of the topic lacks a replica, and this node has a replica of each open segment."""
    partitions = json.loads(run(container, "walrusmq", "state", topic, "--all")).values()
    return all(not each["under_replicated_segments"] and node_id in each["in_sync_nodes"] for each in partitions)


def wait_for_series(prometheus: Container, query: str) -> None:
    """Return once the query, such as ``sum(up) == 3``, finds something."""

    def finds() -> bool:
        status, text = get(prometheus, f"/api/v1/query?{urlencode({'query': query})}", PROMETHEUS_PORT)
        return status == 200 and bool(json.loads(text)["data"]["result"])

    until(finds)
