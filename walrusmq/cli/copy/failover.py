"""``walrusmq copy --failover``: promotes topics by the target's state alone, and says what is known to be missing."""

from walrusmq.cli.connecting.bootstrap import is_named
from walrusmq.cli.copy import mirrors
from walrusmq.cli.copy.job import Job
from walrusmq.cli.copy.partitions import Broken
from walrusmq.cli.copy.sides import for_each
from walrusmq.cli.copy.states import Stage
from walrusmq.cli.copy.topic_copy import TopicCopy
from walrusmq.cli.parsing.commands import Failed, confirm, show_result
from walrusmq.findings.wording import printable
from walrusmq.protocol.mirrors import Mirror
from walrusmq.runtime.text.plurals import counted


async def fail_over(job: Job) -> bool:
    """Returns whether all went well. If the user has given the source's addresses, they must match."""
    selection = job.selection
    await job.journal.open()
    topics: dict[TopicCopy, Mirror | None] = {}
    for name, ours in sorted((await selection.among(job.target)).items()):
        topic = TopicCopy(job, ours, ours)  # nothing here reads the source's description
        mirror = await mirrors.find(job, name)
        if mirror and is_named("from") and not mirrors.is_of(mirror, job.source):
            job.progress.notify(f"{name} is a mirror of {printable(mirror.source)}: give that address as --from")
        elif mirror or topic.chains:
            topics[topic] = mirror

    missing = [name for name in selection.names if all(topic.name != name for topic in topics)]
    if missing or not topics:
        raise Failed(f"the target has no copy of {missing[0] if missing else 'such a topic'} from this source")

    for line in await selection.find_typos(job.target):
        job.progress.notify(line)

    due = [topic for topic, mirror in topics.items() if mirror or topic.state.stage is not Stage.PROMOTED]
    for topic in due:
        topic.adopt()
        _say_what_is_missing(job, topic, topics[topic])
    if due:
        job.progress.notify(
            "groups may read some records again. If the source returns with its topics, --append-late brings the rest"
        )
        if not job.options.yes:
            confirm(f"Promote {counted(len(due), 'topic')} without the source?")

    await for_each(due, lambda topic: _promote(job, topic), len(due))
    for topic in topics:
        if dropped := await mirrors.find_dropped(job, topic.name):
            job.progress.fail(dropped)

    promoted = [topic.name for topic in due]
    line = f"promoted {', '.join(promoted)}" if promoted else "all were promoted before"
    show_result(job.options.as_json, {"promoted": promoted, "notes": list(job.progress.notes)}, line)
    return not job.progress.differences or job.options.allow_differences


def _say_what_is_missing(job: Job, topic: TopicCopy, mirror: Mirror | None) -> None:
    if mirror is None:
        job.progress.notify(f"{topic.name} lacks what was written to the source since it was last copied")
    else:
        job.progress.notify(
            f"{topic.name} was last fed from {printable(mirror.source)} at {mirrors.moment(mirror.fed_ms)}. It then "
            f"lacked {counted(mirror.lag, 'offset')}, and it may lack whatever was written to the source since"
        )

    holes = [copy.hole_in_words() for copy in topic.copies if copy.hole]
    for line in filter(None, [topic.state.divergence, *holes]):
        job.progress.notify(line)


async def _promote(job: Job, topic: TopicCopy) -> None:
    if not topic.copies:  # the journal was deleted
        await topic.open()
        return

    if topic.stage is not Stage.PROMOTED:
        await topic.take_over(holds=True)
        await topic.attempt(topic.find_positions)
    if isinstance(topic.trouble, Broken):
        job.progress.notify(topic.trouble.fact)
    elif topic.trouble:
        raise topic.trouble
    await topic.promote()
