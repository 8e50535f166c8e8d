"""Finds the groups that ``walrusmq redrive`` would give a record again, although they haven't failed at it."""

from walrusmq.cli.groups.topic_readers import TopicReaders
from walrusmq.cli.parsing.commands import Failed, listed
from walrusmq.cli.parsing.doubts import Doubts
from walrusmq.cli.redrive.dead_letters import Job

MAX_JOBS = 2_000_000
"""Limits the memory of one run: each job takes a digest, and an entry in a dict and in a set."""


class OtherGroups:
    """Collects the jobs of a run, and the groups that have failed at each."""

    def __init__(self, readers: TopicReaders) -> None:
        self._readers = readers
        self._jobs: dict[bytes, tuple[str, str, frozenset[str]]] = {}
        """By digest: its own topic, the topic that it goes to, and the groups."""
        self._kinds: dict[tuple[str, str, frozenset[str]], tuple[str, str, frozenset[str]]] = {}
        """Lets the jobs share those values."""

    def add(self, job: Job, target: str, group: str | None) -> None:
        """Note a dead letter that is to be sent to ``target``. Raises Failed."""
        known = self._jobs[job.digest][2] if job.digest in self._jobs else frozenset()
        kind = (job.topic, target, known if group is None else known | {group})
        self._jobs[job.digest] = self._kinds.setdefault(kind, kind)
        if len(self._jobs) > MAX_JOBS:
            raise Failed(f"more than {MAX_JOBS:,} letters wait: send them in parts, with --max")

    async def warn(self, doubts: Doubts) -> None:
        """Name the other groups of each topic. A topic's only reader is taken to be the one that has failed."""
        others: dict[str, set[str]] = {}
        for origin, target, failed in set(self._jobs.values()):
            again = (await self._readers.of(origin)).keys() & (await self._readers.of(target)).keys()
            if failed or len(again) > 1:
                others.setdefault(target, set()).update(again - failed)
            if self._readers.are_unknown:
                doubts.add("groups that haven't failed at these records may get them again too")

        for target, groups in sorted(others.items()):
            if groups:
                doubts.add(
                    f"every group that reads {target} gets these records again, including {listed(sorted(groups))}. "
                    "To reach only one group, use --group, and --to with a topic that only it reads"
                )
