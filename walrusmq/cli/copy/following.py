"""Keeps the target up to date for ``walrusmq copy --follow``, and prints a line when a state changes.

Each topic's pass is a task of its own, so that a backlog or a failure holds up no other topic.
"""

import asyncio
import contextlib
import math
from collections.abc import Awaitable, Callable, Coroutine
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from walrusmq.cli.copy import mirrors, settings
from walrusmq.cli.copy.groups import SourceGroup
from walrusmq.cli.copy.inspection import find_late
from walrusmq.cli.copy.journal import TakenOver
from walrusmq.cli.copy.sides import Unavailable, for_each
from walrusmq.cli.copy.states import Stage
from walrusmq.cli.copy.topic_copy import TopicCopy
from walrusmq.cli.copy.transfer import Transfer
from walrusmq.cli.parsing.commands import Failed
from walrusmq.client.metadata import TopicPartition
from walrusmq.findings.mirrors import feeding_interval_s
from walrusmq.runtime.text.plurals import counted
from walrusmq.runtime.timing import clocks

PAUSE_S = 0.5
"""The pause between two passes."""
ROUND_S = 3.0
"""How often a pass also looks for new partitions and open transactions, and the groups' offsets are copied."""
SETTINGS_S = 15.0
RETRY_S = 30.0
"""How often a topic is tried again whose trouble waiting doesn't end."""
ACCESS_S = 60.0
RECHECK_GROUPS_S = 300.0
"""How often unchanged offsets are compared again. They may expire on the target, where nobody uses them."""
HELD_S = 5.0
"""A transaction that is open for longer holds records back."""
BEHIND_S = 10.0
"""A topic whose pass takes longer is behind."""
CAUGHT_UP = "caught up"


@dataclass(slots=True)
class _Followed:
    """What following remembers of a topic."""

    task: asyncio.Task[None] | None = None
    began_s: float = 0.0
    due_s: dict[str, float] = field(default_factory=dict)
    has_passed: bool = False
    fed_ms: int = 0
    reported: tuple[int, int] = (0, 0)
    """What the target was last told: when it was fed, and its lag."""
    held: dict[TopicPartition, tuple[int, float]] = field(default_factory=dict)
    """For each partition with an open transaction: its offset, and since when it is known."""
    has_moved_on: bool = False
    """Whether it has been seen without open transactions, or one has ended."""
    late_ends: object = None
    """The source's ends when its late records were counted."""

    @property
    def is_busy(self) -> bool:
        return self.task is not None and not self.task.done()


def _is_due(due_s: dict[str, float], what: str, interval_s: float) -> bool:
    if clocks.steady_s() < due_s.get(what, -math.inf):
        return False
    due_s[what] = clocks.steady_s() + interval_s
    return True


class Following:
    """It waits for a cluster that is down."""

    def __init__(self, transfer: Transfer) -> None:
        self.has_passed = False
        """Whether each topic has had its first pass, and the groups theirs after that."""
        self._transfer = transfer
        self._job = transfer.job
        self._progress = transfer.job.progress
        self._followed: dict[str, _Followed] = {}
        self._chores: dict[str, asyncio.Task[None]] = {}
        self._due_s: dict[str, float] = {}
        self._is_ending = False

    async def run(self, stop: asyncio.Event) -> None:
        """Follow until ``stop`` is set, and let the passes end that are under way. Raises Failed if none can go on."""
        try:
            while not stop.is_set():
                await self._tolerate("topics", self._find_topics)
                self._start_work()
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(stop.wait(), PAUSE_S)
                self._report()

            self._is_ending = True
            await asyncio.gather(*self._tasks)
        finally:
            for task in self._tasks:
                task.cancel()
            await asyncio.gather(*self._tasks, return_exceptions=True)

    @property
    def _tasks(self) -> list[asyncio.Task[None]]:
        return [*(each.task for each in self._followed.values() if each.task), *self._chores.values()]

    async def _tolerate(self, what: str, work: Callable[[], Awaitable[None]]) -> None:
        try:
            await work()
        except Unavailable as failure:
            if what == "topics" and not self._progress.last_state(what):
                for followed in self._followed.values():  # a promotion without the source needs to know the lags
                    followed.due_s.pop("feeding", None)
            self._progress.state(what, f"the {failure.side.name} fails", f"{failure.message}. Trying again")
        else:
            self._progress.state(what, "")

    async def _find_topics(self) -> None:
        transfer = self._transfer
        if (
            _is_due(self._due_s, "topics", ROUND_S)
            or self._progress.last_state("topics")
            or await transfer.has_other_topics()
        ):
            await transfer.find_topics()

    def _start_work(self) -> None:
        topics = self._transfer.topics
        for name in self._followed.keys() - topics.keys():
            if (task := self._followed[name].task) is not None:
                task.cancel()

        self._followed = {name: self._followed.get(name) or _Followed() for name in topics}
        is_round = _is_due(self._due_s, "round", ROUND_S)

        for name, followed in self._followed.items():
            if not followed.is_busy and clocks.steady_s() >= followed.due_s.get("retry", 0):
                is_thorough = is_round or not followed.has_passed
                followed.began_s = clocks.steady_s()
                followed.task = asyncio.create_task(self._pass(topics[name], followed, is_thorough))

        if is_round:
            self._start_chore("groups", self._copy_groups)
            self._start_chore("shortening", self._transfer.shorten_journal)
            self._start_chore("feeding", self._report_feeding)
            self._start_chore("schemas", self._transfer.schemas.keep_up)
        if _is_due(self._due_s, "access", ACCESS_S):
            self._start_chore("access", self._transfer.access.copy)

    def _start_chore(self, what: str, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        if what not in self._chores or self._chores[what].done():
            self._chores[what] = asyncio.create_task(self._tolerate(what, work))

    async def _pass(self, topic: TopicCopy, followed: _Followed, is_thorough: bool) -> None:
        await topic.attempt(partial(self._keep_up, topic, followed, is_thorough))
        trouble = topic.trouble
        followed.has_passed |= not isinstance(trouble, Unavailable)

        if trouble is None:
            followed.fed_ms = clocks.wall_ms()
            self._progress.state(("trouble", topic.name), "")
        elif isinstance(trouble, Unavailable):
            self._progress.state(("trouble", topic.name), "waits", f"{topic.name} waits: {trouble.message}")
        elif isinstance(trouble, TakenOver) and (topic.state.holder or not topic.state.stage.is_fed):
            return  # another run is ending the topic's copy, which a later pass finds out
        else:
            followed.due_s["retry"] = clocks.steady_s() + RETRY_S
            self._progress.state(("trouble", topic.name), trouble.message)

    async def _keep_up(self, topic: TopicCopy, followed: _Followed, is_thorough: bool) -> None:
        await topic.catch_up(self._transfer.schemas.bring, is_thorough=is_thorough)
        if not is_thorough:
            return

        await topic.observe()
        if topic.stage.is_fed:
            await self._watch_transactions(topic, followed)
            if _is_due(followed.due_s, "settings", SETTINGS_S):
                await settings.follow(self._job, topic.key, is_new=False)
                self._progress.state(("dropped", topic.name), await mirrors.find_dropped(self._job, topic.name))
        else:
            followed.held = {}
            followed.has_moved_on = True
            await self._watch_live(topic, followed)

    async def _watch_transactions(self, topic: TopicCopy, followed: _Followed) -> None:
        stable = await topic.stable_ends() if not topic.is_complete else {}
        held = {
            where: offset for where, offset in stable.items() if offset < topic.usable(where, topic.source_ends[where])
        }
        unchanged = {where: known for where, known in followed.held.items() if held.get(where) == known[0]}

        followed.has_moved_on |= not held or (bool(followed.held) and not unchanged)
        followed.held = {where: (offset, clocks.steady_s()) for where, offset in held.items()} | unchanged

    async def _watch_live(self, topic: TopicCopy, followed: _Followed) -> None:
        """Look for late records. They may turn out to come from a copy in the other direction."""
        await self._job.journal.catch_up()
        key = topic.source_ends, topic.state.number
        if topic.stage is Stage.REFLECTED or key == followed.late_ends:
            return

        late = await find_late(self._job, topic)
        followed.late_ends = key
        if late:
            await self._transfer.open_source_journal()
        if late and topic.flows_back:
            topic.forget()
        else:
            self._progress.state(("late", topic.name), "late" if late else "", late)

    async def _copy_groups(self) -> None:
        transfer = self._transfer
        if _is_due(self._due_s, "recheck", RECHECK_GROUPS_S):
            transfer.groups.check_again()

        groups = await transfer.groups.read()
        await self._wait_for_passes()
        has_records = all(each.has_passed for each in self._followed.values())
        await transfer.groups.write(groups)
        self.has_passed |= has_records

        for name, group in groups.items():
            self._report_group(name, group)

    async def _wait_for_passes(self) -> None:
        """Wait for the records before the groups' offsets, unless a topic is far behind."""
        since_s = clocks.steady_s()
        while clocks.steady_s() - since_s < ROUND_S and not self._is_ending:
            topics = self._transfer.topics
            well = (each for name, each in self._followed.items() if name in topics and not topics[name].trouble)
            if all(each.began_s > since_s and not each.is_busy for each in well):
                return
            await asyncio.sleep(PAUSE_S / 5)

    def _report_group(self, name: str, group: SourceGroup) -> None:
        report = self._transfer.groups.reports[name]
        subject = "group", name
        before = self._progress.last_state(subject)

        if report.has_moved and group.is_active:
            self._progress.state(subject, f"group {name} runs on both sides: stop its members on the source")
        elif group.is_active:
            self._progress.state(subject, "active", quietly=True)
        elif report.differences and self.has_passed:
            self._progress.state(subject, f"group {name} isn't up to date: {report.differences[0]}")
        elif report.has_moved:
            self._progress.state(subject, f"group {name} has moved to the target")
        elif not report.differences:
            line = f"group {name} has stopped on the source, and can start on the target"
            self._progress.state(subject, line, quietly=not before)

    async def _report_feeding(self) -> None:
        """Report on each mirror as soon as it is first fed, or fed again, and otherwise when that is due."""

        async def report(topic: TopicCopy) -> None:
            followed = self._followed.get(topic.name, _Followed())
            news = max(followed.fed_ms, self._progress.written_ms.get(topic.name, 0)), topic.lag
            if news[0] and news != followed.reported and clocks.steady_s() >= followed.due_s.get("feeding", 0):
                with contextlib.suppress(TakenOver):
                    await mirrors.report_feeding(self._job, topic.key, *news)
                followed.reported = news
                followed.due_s["feeding"] = clocks.steady_s() + feeding_interval_s(len(fed))

        fed = [topic for topic in self._transfer.topics.values() if topic.is_mirror and topic.copies]
        await for_each(fed, report)

    def _report(self) -> None:
        """Raise what no topic can go on after, and print the states that have changed."""
        for task in self._tasks:
            if task.done():
                task.result()

        topics = self._transfer.topics
        stuck = [topic.trouble for name, topic in topics.items() if self._is_stuck(name) and topic.trouble]
        if stuck and len(stuck) == len(topics):
            raise Failed("no topic is left to follow")

        are_level = [self._report_topic(topics[name], each) for name, each in self._followed.items()]
        is_failing = any(self._progress.last_state(what) for what in ("topics", "groups"))
        if not all(are_level) or is_failing:
            self._progress.state(CAUGHT_UP, "")
        elif self.has_passed:
            line = f"{CAUGHT_UP}: {self._transfer.summary()}. Ctrl-C stops, and --promote opens a topic for producers"
            self._progress.state(CAUGHT_UP, CAUGHT_UP, line)

    def _is_stuck(self, name: str) -> bool:
        followed = self._followed.get(name)
        return followed is not None and not followed.is_busy and followed.due_s.get("retry", 0) > clocks.steady_s()

    def _report_topic(self, topic: TopicCopy, followed: _Followed) -> bool:
        """Returns whether the topic is caught up."""
        now_s = clocks.steady_s()
        name = topic.name
        held = sorted(where for where, (_, since_s) in followed.held.items() if now_s - since_s > HELD_S)
        is_behind = followed.is_busy and followed.has_passed and now_s - followed.began_s > BEHIND_S

        if held:
            waiting = counted(topic.source_ends[held[0]] - followed.held[held[0]][0], "offset")
            line = f"{name} is behind: an open transaction on the source holds back {waiting} of {held[0]}"
            self._progress.state(name, "held", line)
        elif is_behind:
            self._progress.state(name, "behind", f"{name} is behind")
        elif topic.stage is Stage.IN_USE:
            self._progress.state(name, "in use", f"{topic.state.foreign}, so it isn't followed any more")
        elif topic.stage is Stage.PROMOTED:
            self._progress.state(name, "promoted", f"{name} is promoted, so it isn't followed any more")
        elif not (followed.is_busy or topic.trouble):
            self._progress.state(name, "")

        has_trouble = any(self._progress.last_state((what, name)) for what in ("trouble", "late"))
        return followed.has_moved_on and not (held or is_behind or has_trouble or topic.stage is Stage.IN_USE)
