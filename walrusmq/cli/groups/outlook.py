"""Where a group's lag is heading, for ``groups describe``. A node judges that, as it does for ``doctor``."""

from typing import TYPE_CHECKING, Any

from walrusmq.cli.output.explanations import explained
from walrusmq.cli.parsing.commands import listed, tell
from walrusmq.client.errors import ClientError
from walrusmq.findings import wording
from walrusmq.findings.trends import Outlook
from walrusmq.runtime.text.plurals import counted

if TYPE_CHECKING:
    from collections.abc import Sequence

    from walrusmq.client import Admin
    from walrusmq.client.admin.descriptions import MemberDescription


async def find_outlook(admin: Admin, group: str) -> Outlook:
    """Ask any node. A failure is only reported."""
    from walrusmq.client.admin.node_reports import judge_group

    try:
        return Outlook.from_wire(await judge_group(admin, group))
    except ClientError as error:
        tell(f"Where the lag is heading is unknown: {explained(error)}", err=True)
        return Outlook()


def outlook_as_json(outlook: Outlook) -> dict[str, Any]:
    """The keys for --json."""
    trends = [
        {"topic": topic, "heading": trend.heading, **trend._asdict(), "seconds_left": trend.seconds_left}
        for topic, trend in sorted(outlook.trends.items())
    ]
    return {"heading": outlook.heading, "trends": trends}


def show_outlook(group: str, outlook: Outlook) -> None:
    """This goes to stderr, since scripts read the partitions' table."""
    for topic, trend in sorted(outlook.trends.items()):
        tell(f"In {topic}, the group is {trend.describe()}.", err=True)

    if outlook.waiting:
        tell(f"Waiting while their consumer works on other partitions: {listed(outlook.waiting)}.", err=True)
    if outlook.stuck:
        advice = f"{wording.command('groups skip', group)} shows the next records"
        tell(f"Stuck for a minute or more: {listed(outlook.stuck)}. {advice}.", err=True)


def show_idle_members(idle: Sequence[MemberDescription]) -> None:
    """Name the members that the partitions' table lacks."""
    if idle:
        names = listed(f"{member.client_id} at {member.host.removeprefix('/')} ({member.member_id})" for member in idle)
        tell(f"{counted(len(idle), 'idle member')}, without a partition: {names}.", err=True)
        tell("Each partition has one reader, so only more partitions let more consumers work.", err=True)
