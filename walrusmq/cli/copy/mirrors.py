"""Makes a topic of the target a mirror, says when it was last fed, and opens it again. See ``protocol/mirrors``."""

import time

from walrusmq.cli.copy.job import Job
from walrusmq.cli.copy.settings import try_to_alter
from walrusmq.cli.copy.sides import Side, tolerating
from walrusmq.cli.copy.waypoints import TopicKey
from walrusmq.protocol import mirrors
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.mirrors import Mirror
from walrusmq.runtime.timing import clocks

MAX_SOURCE_CHARACTERS = 200
UNPROTECTED = (
    "the target can't keep other producers away from the copied topics, which needs WalrusMQ 0.14 at its own feature "
    "level. So start a topic's producers there only after --promote"
)


async def mirror_of(job: Job, name: str) -> Mirror | None:
    """What the target says about one of its topics."""
    return Mirror.of({key: config.value for key, config in (await job.target.configs(name)).items()})


async def find(job: Job, name: str) -> Mirror | None:
    """Like `mirror_of`, for any topic of the target. One that this user may not configure is nothing to the copy."""
    with tolerating(ErrorCode.TOPIC_AUTHORIZATION_FAILED):
        return await mirror_of(job, name)
    return None


def is_of(mirror: Mirror, source: Side) -> bool:
    """A source that is down, or has lost its disks, can only be known by its addresses."""
    return not set(source.servers).isdisjoint(mirror.source.split(","))


async def find_dropped(job: Job, name: str) -> str:
    """What to say if the topic has dropped records as a mirror. Otherwise empty."""
    note = (await job.target.configs(name)).get(mirrors.DROPPED_MS)
    if not (dropped_ms := int(note.value or 0) if note else 0):
        return ""
    return (
        f"{name} has dropped records with acks=0 as a mirror, from {moment(dropped_ms)} on, and their producer wasn't "
        f"told. Send them again after the promotion, and then give the topic {mirrors.DROPPED_MS}=0 on the target"
    )


def moment(time_ms: int) -> str:
    """A time in UTC."""
    return time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(time_ms / 1000))


async def close(job: Job, topic: TopicKey) -> bool:
    """Make a topic a mirror. Returns False if the target can't."""
    name = topic[0]
    mirror = Mirror(str(job.source.servers)[:MAX_SOURCE_CHARACTERS], clocks.wall_ms(), 0)
    is_known = mirrors.SOURCE in await job.target.configs(name)

    async with job.changing:
        await job.journal.hold_lease(topic)
        if is_known and not await try_to_alter(job.target, name, mirror.as_configs()):
            return True

    job.progress.notify(UNPROTECTED)
    return False


async def report_feeding(job: Job, topic: TopicKey, fed_ms: int, lag: int) -> None:
    """Tell the target how a mirror is doing."""
    await job.journal.hold_lease(topic)
    await job.target.alter_configs(topic[0], {mirrors.FED_MS: str(fed_ms), mirrors.LAG: str(lag)})


async def open_to_producers(job: Job, name: str) -> None:
    """End a mirror, if the topic is one."""
    if await mirror_of(job, name):
        async with job.changing:
            await job.target.alter_configs(name, dict.fromkeys(mirrors.CONFIGS))
