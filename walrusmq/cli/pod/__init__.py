"""``walrusmq pod``: the commands that the Helm chart runs in its pods. The help doesn't list them.

``node`` runs a node as a pod of a StatefulSet, and ``zones`` finds its zone. ``jobs`` has the chart's hooks.
"""

import click

from walrusmq.cli.parsing.commands import Group
from walrusmq.cli.pod import jobs, node


@click.group("pod", cls=Group, commands=[node.serve, node.idle, jobs.scale_down, jobs.provision, jobs.round_trip])
def pod() -> None:
    """Commands for the pods of the Helm chart."""
