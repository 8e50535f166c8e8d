"""Promotes mirrors whose source is gone, after saying what is known to be missing."""

import time

from walrusmq.cli.copy import mirrors
from walrusmq.cli.copy.job import Job
from walrusmq.cli.copy.selection import Selection
from walrusmq.cli.copy.sides import for_each
from walrusmq.cli.copy.topic_copy import Stage, TopicCopy
from walrusmq.cli.parsing.commands import Failed, confirm
from walrusmq.findings.wording import printable
from walrusmq.protocol.mirrors import Mirror
from walrusmq.runtime.text.plurals import counted


async def promote(job: Job, selection: Selection, cause: Failed, *, is_confirmed: bool) -> list[str]:
    """Returns the names of the promoted topics. Raises the ``cause`` if the target has no such copies."""
    await job.journal.open()
    topics = []
    for ours in (await selection.among(job.target)).values():
        if chain := job.journal.chains.get((ours.name, ours.topic_id.hex(), 0)):
            source_id = bytes.fromhex(chain.last.source.rpartition("/")[2])
            topics.append(TopicCopy(job, ours._replace(topic_id=source_id), ours))
            topics[-1].adopt()

    topics = [topic for topic in topics if topic.stage is not Stage.PROMOTED or await topic.is_closed()]
    fed = {topic.name: await mirrors.mirror_of(job, topic.name) for topic in topics}
    topics = [topic for topic in topics if _has_this_source(job, topic.name, fed[topic.name])]
    if not topics:
        raise cause

    job.progress.say(cause.message)
    for topic in topics:
        job.progress.notify(_missing_in_words(topic.name, fed[topic.name]))
    job.progress.notify("groups may read some records again. If the source returns, --append-late brings the rest")
    if not is_confirmed:
        confirm(f"Promote {counted(len(topics), 'topic')} without the source?")

    async def promote_topic(topic: TopicCopy) -> None:
        await topic.take_over(holds=True)
        await topic.attempt(topic.find_positions)
        if topic.trouble:
            raise topic.trouble
        await topic.promote(has_source=False)

    await for_each(topics, promote_topic, len(topics))
    return sorted(topic.name for topic in topics)


def _has_this_source(job: Job, name: str, mirror: Mirror | None) -> bool:
    """A source that is down can only be known by its addresses. A mistyped one is down too."""
    if mirror is None or not set(job.source.servers).isdisjoint(mirror.source.split(",")):
        return True

    job.progress.notify(f"{name} is a mirror of {printable(mirror.source)}. To promote it, give that address as --from")
    return False


def _missing_in_words(name: str, mirror: Mirror | None) -> str:
    if mirror is None:
        return f"{name} lacks what was written to the source since it was last copied"

    when = time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(mirror.fed_ms / 1000))
    return (
        f"{name} was last fed from {printable(mirror.source)} at {when}. It then lacked "
        f"{counted(mirror.lag, 'offset')}, and it may lack whatever was written to the source since"
    )
