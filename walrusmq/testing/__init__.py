"""A broker for your tests: a real one, in a child process that nothing the test patches can reach.

``walrusmq.pytest_plugin`` has the fixtures ``walrus`` and ``walrus_cluster``, and ``docs/testing.md`` shows them.

In the test's process, which doesn't import the broker:

- ``broker`` and ``cluster`` are the public classes. Their common methods are in ``controls`` and ``waits``.
- ``at_least_once`` is the ``with`` block of ``assert_at_least_once``.
- ``arguments`` checks what a test passes. ``results``, ``errors`` and ``planned_fault`` define what it gets back.
- ``hints`` shows warnings that never fail a test.
- ``child`` starts the child process, ``handles`` forwards calls to it, and ``messages`` encodes those calls.
- ``unpatched`` has threads and sleeps that work whatever the test has mocked.

In the child process:

- ``child_main`` receives the calls, and ``hosted`` finds the object for each.
- ``local_broker``, ``local_cluster``, ``local_controls`` and ``contents`` implement the public methods.
- ``host`` runs one node, using ``broker_thread``, ``disk``, ``clock`` and ``reserved_ports``. ``network`` cuts the
  links between nodes, ``security`` sets up users, TLS and ACLs, and ``logs`` hides expected warnings.
- ``commit_check`` does the work of ``assert_at_least_once``. It uses ``readers``, which knows who fetches what,
  ``held_output``, ``late_output`` and ``offset_lookups``.
- These modules run on a node's event loop: ``faults``, ``aims``, ``refusals``, ``records``, ``topics``, ``groups``,
  ``shares``, ``transactions``, ``maintenance`` and ``replicas``.

``crashes`` has both processes' parts of ``assert_survives_crashes``. Like ``commit_check``, it recognizes commits with
``commits``, and takes its advice from ``fixes``.

``existing`` and ``wire`` inspect a broker that the kit hasn't started, through the Kafka protocol.
``container`` runs a node in Docker instead, and ``without_docker`` lets testcontainers' classes run without Docker.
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
