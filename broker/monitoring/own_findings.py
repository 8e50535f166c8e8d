"""The findings that only this node can compute. ``walrusmq doctor`` and the page of every node show them as warnings.

To add one, write a function of a `Subject`, and list it in `CHECKS`. It runs each second while a page is open, so it
must be cheap. It names its node, and no topic or group, since ACLs may hide those.
"""

import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import islice
from typing import TYPE_CHECKING

from walrusmq.broker.metadata import differences
from walrusmq.broker.metadata.feature_levels import highest_level
from walrusmq.broker.server.encryption import EXPIRY_WARNING_S, Encryption
from walrusmq.broker.settings.protection import has_sample_secret
from walrusmq.findings.finding import Finding, to_wire, warning
from walrusmq.findings.wording import roughly
from walrusmq.protocol.messages.internal.describe_activity import NodeHealth
from walrusmq.runtime.text.plurals import counted

if TYPE_CHECKING:
    from walrusmq.broker.handlers.context import Services
    from walrusmq.broker.object_store.assembly import ObjectStore
    from walrusmq.broker.partition_services import PartitionServices

MAX_STALE_PARTITIONS = 5
MAX_REFUSED_CLIENTS = 5


@dataclass(frozen=True, slots=True, kw_only=True)
class Subject:
    """The parts of the node that the checks look at."""

    node_id: int
    services: Services
    partitions: PartitionServices
    encryption: Encryption
    object_store: ObjectStore | None


def certificates(node: Subject) -> Iterator[Finding]:
    """Report the certificates that expire soon, and new TLS files that can't be used."""
    now_s = node.services.clock.now_ms() / 1000
    for path, expiry_s in node.encryption.expiries_s.items():
        if expiry_s - now_s < EXPIRY_WARNING_S:
            day = time.strftime("%Y-%m-%d", time.gmtime(expiry_s))
            what = f"node {node.node_id} uses {path}, whose last valid day is {day}"
            yield warning(what, "replace the file, for example with `walrusmq certificates --renew`")

    if node.encryption.has_bad_files:
        what = f"node {node.node_id} can't use its changed TLS files, so its next start would fail"
        yield warning(what, "its log names the file. It keeps using the old ones until then")


def missing_ca(node: Subject) -> Iterator[Finding]:
    """Report client ports at which the nodes would refuse each other's new certificates."""
    ports = node.encryption.for_clients.values()
    if len(node.services.image.nodes) > 1 and not all(port.loaded.has_own_ca for port in ports):
        yield warning(
            "ssl.ca.location lacks the CA of the nodes' certificate, so a renewal can stop requests between nodes",
            "add that CA before you renew, or replace the files on all nodes at once",
        )


def unfinished_changes(node: Subject) -> Iterator[Finding]:
    """Report the settings that let nodes in the old way."""
    for name, accepted in (
        ("previous.cluster.secret", "the previous cluster secret"),
        ("allow.plaintext.nodes", "nodes without TLS"),
    ):
        if node.services.settings.value(name):
            yield warning(
                f"node {node.node_id} still accepts {accepted}",
                f"once all nodes have changed over, remove {name}, and restart them one at a time",
            )


def sample_secret(node: Subject) -> Iterator[Finding]:
    """Report a cluster secret that anybody can look up. It names no node, so that all nodes make one finding."""
    if has_sample_secret(node.services.settings):
        yield warning(
            "cluster.secret is the sample from the manual or the Compose file, so anybody knows it",
            "make one with `openssl rand -hex 32`, and change over as "
            "docs/guides/security.md#change-the-cluster-secret describes",
        )


def clock_jump(node: Subject) -> Iterator[Finding]:
    """Report coordinators that keep the time that they started with, although the clock has been set since."""
    started = node.services.groups.started, node.services.transactions.started
    coordinators = [coordinator for coordinator in started if coordinator is not None]
    jump_ms = max((coordinator.shards.clock_jump_ms() for coordinator in coordinators), key=abs, default=0)
    if not jump_ms:
        return

    yield warning(
        f"the clock of node {node.node_id} has jumped {'forward' if jump_ms > 0 else 'back'} by "
        f"{roughly(abs(jump_ms) / 1000)} since it started, so offsets and transactional ids may expire early or late",
        "correct the clock, or restart the node if the clock is right now",
    )


def held_back_level(node: Subject) -> Iterator[Finding]:
    """Report ``feature.level.max``. Others take it for the highest level of this version, so they can't tell."""
    level = node.services.image.feature_level
    highest = highest_level(None)

    # It names no node, so that a setting on all nodes makes one finding.
    if node.services.settings.feature_level_max == level and level < highest:
        what = f"the feature level is held back at {level} by a setting, although this version supports {highest}"
        yield warning(what, "unset feature.level.max on all nodes, once you won't downgrade any more")


def differing_settings(node: Subject) -> Iterator[Finding]:
    """Report this node's settings that don't apply or were left out, and those in which the members differ."""
    yield from differences.of_node(node.node_id, node.services.image, node.services.settings)
    yield from differences.values_without_live_node(node.node_id, node.services.image, node.services.settings)
    yield from differences.differing_values(node.services.image)
    yield from differences.differing_capabilities(node.services.image)


def data_folder(node: Subject) -> Iterator[Finding]:
    """Report a data folder that can't be listed."""
    if node.services.disk.is_stalled:  # reading would block the event loop
        return

    try:
        node.services.store.names_set_aside()
    except OSError as error:
        yield warning(f"node {node.node_id} can't read its data folder: {error}", "check the disk and its permissions")


def stale_partitions(node: Subject) -> Iterator[Finding]:
    """Report the partitions that are older than the newest snapshot. They are named only if there are no ACLs."""
    if node.object_store is None:
        return

    ages_s = node.object_store.snapshots.stale_ages_s()
    for (topic, index), age_s in islice(ages_s.items(), MAX_STALE_PARTITIONS):
        name = f"{topic}-{index}" if node.services.authorizer is None else "a partition"
        yield warning(
            f"node {node.node_id}'s newest snapshot has {name} as it was {age_s:,.0f} s ago, so a restore would too",
            "look for a dead node, or for failing uploads. `walrusmq store check` names all such partitions",
        )


def refused_clients(node: Subject) -> Iterator[Finding]:
    """Report the clients that can't get in. Those with the most attempts come first."""
    refused = node.services.refused_clients.find_lasting()
    refused.sort(key=lambda client: (client.attempts, -client.count))
    for client in refused[:MAX_REFUSED_CLIENTS]:
        what = f"node {node.node_id} refuses a client at {client.host} ({counted(client.count, 'time')}): {client.why}"
        yield warning(what, "correct that client. This warning ends five minutes after its last attempt")

    if others := refused[MAX_REFUSED_CLIENTS:]:
        yield warning(f"node {node.node_id} refuses {counted(len(others), 'more client')}", "its log names them")


CHECKS: tuple[Callable[[Subject], Iterator[Finding]], ...] = (
    certificates,
    missing_ca,
    unfinished_changes,
    sample_secret,
    clock_jump,
    held_back_level,
    differing_settings,
    data_folder,
    stale_partitions,
    refused_clients,
)


def own_health(node: Subject) -> NodeHealth:
    """Run the `CHECKS`, and add the evidence for the rules in ``walrusmq/findings/nodes.py``."""
    services = node.services
    return NodeHealth(
        is_known=True,
        warnings=to_wire(finding for check in CHECKS for finding in check(node)),
        problems=services.diagnostics.problems(),
        store_problems=services.diagnostics.store_problems(),
        set_aside_count=services.diagnostics.count_set_aside(),
        port_security=services.diagnostics.describe_ports(),
        folder=services.store.folder,
        clock_ms=services.clock.now_ms(),
        enforces_acls=services.authorizer is not None,
    )
