"""A broker for your tests: a real one, in a child process that nothing the test patches can reach.

``walrusmq.pytest_plugin`` has the fixtures ``walrus`` and ``walrus_cluster``, and ``docs/testing.md`` shows them.

In the test's process, which doesn't import the broker:

- ``broker`` and ``cluster`` share their ``controls`` and ``waits``. They check ``arguments``, and give ``results``,
  ``errors`` or a ``planned_fault``.
- They forward calls through ``handles`` to the ``child``, as ``messages``. All of that uses only what is ``unpatched``.

In the child process:

- ``child_main`` answers the messages, from the objects that are ``hosted`` there.
- ``local_broker`` and ``local_cluster`` share their ``local_controls``. Like an ``existing`` broker, which is read
  over the ``wire``, they have ``contents``.
- A ``host`` runs one node, with its ``broker_thread``, ``disk``, ``clock`` and ``reserved_ports``. The ``network``
  links the hosts. ``security`` gives them users, TLS and ACLs. ``logs`` keeps their noise out of reports.
- Inside a node: ``faults``, ``refusals``, ``records``, ``topics``, ``groups``, ``shares``, ``transactions``,
  ``maintenance``, ``copies``.

``container`` runs a node in Docker instead, and ``without_docker`` does the reverse for testcontainers' own classes.
``whole_run`` applies the options of pytest.
"""

from typing import TYPE_CHECKING, Any

from walrusmq.client.records import Record
from walrusmq.testing.broker import Broker
from walrusmq.testing.cluster import Cluster
from walrusmq.testing.planned_fault import Fault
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
