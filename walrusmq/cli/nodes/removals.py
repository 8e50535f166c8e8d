"""What the removal of nodes would do to a cluster's topics and settings."""

from walrusmq.cli.output.configs import DEFAULT, source_text
from walrusmq.cli.output.explanations import explained
from walrusmq.cli.parsing.commands import Failed, in_brokers_words, listed, tell
from walrusmq.cli.parsing.doubts import Doubts
from walrusmq.client.admin.admin import Admin
from walrusmq.client.admin.node_reports import describe_walrusmq
from walrusmq.client.admin.topic_reports import find_settings
from walrusmq.client.configs import BROKER, TOPIC
from walrusmq.client.errors import BrokerError, ClientError
from walrusmq.findings.cluster import UNREGISTERED, replicas_warning
from walrusmq.findings.placement import removal_warning
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.runtime.text.plurals import counted

MIN_INSYNC = "min.insync.replicas"
STRICTER = "which can delete or refuse more"
"""How a node marks such a change among the effects of a removal."""


async def warn_of_removal(admin: Admin, node_id: int, doubts: Doubts) -> None:
    """Raises Failed if there is no such node."""
    with in_brokers_words():
        cluster = await describe_walrusmq(admin, with_copies=True, removed=[node_id])

    nodes = {node.node_id: node for node in cluster.details}
    if (removed := nodes.get(node_id)) is None:
        raise Failed(f"there is no node {node_id}: the cluster has {', '.join(map(str, nodes))}")

    for effect in cluster.removal_effects:
        if STRICTER in effect.what:
            doubts.add(f"{effect.what}: {effect.advice}")
        else:
            tell(f"note: {effect.what}: {effect.advice}", err=True)

    if caution := removal_warning(removed, cluster.details):
        tell(f"note: {caution}", err=True)

    left = sum(node.state not in UNREGISTERED for node in cluster.details) - 1
    if caution := replicas_warning(removed, cluster):
        doubts.add(caution)
    elif left and removed.state not in UNREGISTERED and (shortage := await find_shortage(admin, left)):
        doubts.add(f"{shortage}: lower it first, or add a node")


async def find_shortage(admin: Admin, node_count: int) -> str:
    """Say if a stated ``min.insync.replicas`` needs more nodes than these. Empty if none does."""
    try:
        node_id = (await admin.describe_cluster()).nodes[0].node_id
        stated = {topic: await _stated(admin, TOPIC, topic) for topic in await admin.list_topics()}
        stated["the nodes"] = await _stated(admin, BROKER, str(node_id), node_id)
    except ClientError as error:
        return f"{MIN_INSYNC} can't be read ({explained(error)}), and may need more nodes"

    unmet = [f"{name} ({needed})" for name, needed in stated.items() if needed > node_count]
    return f"{counted(node_count, 'node')} can't meet the {MIN_INSYNC} of {listed(unmet)}" if unmet else ""


async def _stated(admin: Admin, kind: int, name: str, asked: int | None = None) -> int:
    """0 for the default, which follows the size of the cluster."""
    try:
        configs = await find_settings(admin, kind, name, asked)
    except BrokerError as error:
        if error.code is not ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:  # it was deleted meanwhile
            raise
        return 0

    found = (each for each in configs if each.name == MIN_INSYNC and source_text(each.source) != DEFAULT)
    return next((int(each.value or 0) for each in found), 0)
