"""A broker for your tests: a real one, in a child process that nothing the test patches can reach.

``walrusmq.pytest_plugin`` has the fixtures ``walrus`` and ``walrus_cluster``. ``docs/guides/testing.md`` shows them.

``broker`` and ``cluster`` are the public classes. Their common methods are in ``controls`` and ``waits``. They run in
the test's process, which doesn't import the broker. ``arguments`` checks what a test passes, ``values``
encodes its records, and ``results`` and ``errors`` define what it gets back.

``process`` carries each call to the child process. There, ``nodes`` runs the brokers, ``state`` reads and changes what
they hold, and ``faults`` disturbs their requests. ``at_least_once`` and ``crashes`` check for lost records.
``strict`` imitates Kafka's delays and limits.

``existing`` and ``wire`` inspect a broker that the kit hasn't started, through the Kafka protocol. ``spared``
reports what stays there.
``container`` runs a node in Docker instead, and ``without_docker`` lets testcontainers' classes run without Docker.
``whole_run`` applies the options of pytest, and ``project`` keeps those that apply to every broker.
"""

from typing import TYPE_CHECKING, Any

from walrusmq.client.records import Record
from walrusmq.testing.broker import Broker
from walrusmq.testing.cluster import Cluster
from walrusmq.testing.faults.planned_fault import Fault
from walrusmq.testing.results import Group, Member

if TYPE_CHECKING:
    from walrusmq.testing.container import WalrusMQContainer as WalrusMQContainer

__all__ = ["Broker", "Cluster", "Fault", "Group", "Member", "Record"]


def __getattr__(name: str) -> Any:
    """Import ``WalrusMQContainer`` when it is first used, because only that needs testcontainers."""
    if name == "WalrusMQContainer":
        from walrusmq.testing.container import WalrusMQContainer

        return WalrusMQContainer
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
