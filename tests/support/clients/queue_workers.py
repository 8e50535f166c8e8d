"""Worker processes of a share group that log each delivery and acknowledgement, and a checker for their logs.

Times are by `time.monotonic`, which all processes of a machine share.
"""

import asyncio
import json
import logging
import math
import os
import random
from collections import defaultdict
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from itertools import permutations
from pathlib import Path
from time import monotonic
from typing import Any

from walrusmq.client import BrokerError, ClientError, NotAcknowledged, ShareConsumer, ShareRecord
from walrusmq.protocol.error_codes import ErrorCode

TOPIC, GROUP = "jobs", "workers"
LOCK_S = 3.0
CONFIRMED, NOT_HELD, UNKNOWN = "confirmed", "not held", "unknown"
"""The outcomes of an answer. The last stands for any other error, and for a worker that died waiting."""


def run_worker(bootstrap: str, notes: Path, seed: int) -> None:
    """Work until killed. A job's value says what to do with it."""
    logging.basicConfig(filename=notes.with_suffix(".log"), format="%(asctime)s %(message)s")
    try:
        asyncio.run(Worker(notes, seed).run(bootstrap))
    except BaseException:
        logging.exception("the worker has failed")
        raise


class Worker:
    def __init__(self, notes: Path, seed: int) -> None:
        self._notes = os.open(notes, os.O_WRONLY | os.O_CREAT | os.O_APPEND)
        self._chance = random.Random(seed)

    def _log_event(self, what: str, job: ShareRecord, **facts: object) -> None:
        note = {"what": what, "offset": job.offset, "at": monotonic(), **facts}
        os.write(self._notes, json.dumps(note).encode() + b"\n")

    async def run(self, bootstrap: str) -> None:
        while True:
            consumer = ShareConsumer(bootstrap, TOPIC, group=GROUP, unreachable_timeout_ms=None)
            try:
                await consumer.start()
                break
            except ClientError as error:
                if not error.is_retriable:
                    raise
                await asyncio.sleep(0.2)
        while True:
            asked = monotonic()
            for jobs in (await consumer.getmany(timeout_ms=500, max_records=self._chance.randint(1, 3))).values():
                await self._work(consumer, jobs, asked)

    async def _work(self, consumer: ShareConsumer, jobs: list[ShareRecord], asked: float) -> None:
        for job in jobs:
            self._log_event("got", job, asked=asked, count=job.delivery_count)
        await asyncio.sleep(self._chance.uniform(0, 0.2))
        if self._chance.random() < 0.2:
            await self._answer(consumer, dict.fromkeys(jobs, "renew"))
        answers = {job: _answer_for(job) for job in jobs}
        await self._answer(consumer, {job: answer for job, answer in answers.items() if answer})

    async def _answer(self, consumer: ShareConsumer, answers: dict[ShareRecord, Any]) -> None:
        for job, answer in answers.items():
            self._log_event("sent", job, answer=answer)
            getattr(consumer, answer)(job)
        errors = {}
        try:
            await consumer.commit()
        except NotAcknowledged as failed:
            errors = {each.offset: each.error for each in failed.failures}
        for job in answers:
            error = errors.get(job.offset)
            is_not_held = isinstance(error, BrokerError) and error.code is ErrorCode.INVALID_RECORD_STATE
            self._log_event("heard", job, outcome=CONFIRMED if error is None else NOT_HELD if is_not_held else UNKNOWN)


def _answer_for(job: ShareRecord) -> str | None:
    """How a worker acknowledges a job. None means that the worker lets the lock expire."""
    is_first = job.delivery_count == 1
    return {
        b"fine": "accept",
        b"invalid": "reject",
        b"poison": "release",
        b"flaky": "release" if is_first else "accept",
        b"forgotten": None if is_first else "accept",
    }[job.value or b""]


@dataclass(slots=True)
class Delivery:
    """One delivery to a worker. The broker locked the record between ``asked`` and ``got``."""

    worker: str
    offset: int
    asked: float
    got: float
    count: int = 1
    held_until: float = -math.inf
    """When the worker sent its last request that reached a leader, unless the lock may have expired before."""
    answer: str | None = None
    outcome: str = UNKNOWN
    heard: float = math.inf
    is_timely: bool = False
    """Whether the outcome came before the lock could expire. A leader confirms any answer for a finished record."""

    @property
    def is_done(self) -> bool:
        return self.answer in ("accept", "reject") and self.outcome == CONFIRMED


def read_notes(folder: Path, *, is_strict: bool) -> list[Delivery]:
    """The deliveries of all worker processes.

    If strict, a leader that is still there must not end a lock early. On an overloaded machine it may: it can lose its
    partition and get it back between two requests of a worker.
    """
    return [each for path in folder.glob("*.notes") for each in _deliveries_of(path, is_strict)]


def _deliveries_of(path: Path, is_strict: bool) -> list[Delivery]:
    found: list[Delivery] = []
    latest: dict[int, Delivery] = {}
    sent: dict[int, float] = {}
    locked: dict[int, float] = {}
    for note in map(json.loads, path.read_text().split("\n")[:-1]):
        offset, at = note["offset"], note["at"]
        if note["what"] == "got":
            latest[offset], locked[offset] = (
                Delivery(path.stem, offset, note["asked"], at, note["count"]),
                note["asked"],
            )
            found.append(latest[offset])
        elif note["what"] == "sent":
            latest[offset].answer, latest[offset].outcome, sent[offset] = note["answer"], UNKNOWN, at
        else:
            own = latest[offset]
            own.outcome, own.heard, own.is_timely = note["outcome"], at, at < locked[offset] + LOCK_S
            if own.outcome == CONFIRMED or (is_strict and own.outcome == NOT_HELD):
                own.held_until = min(sent[offset], locked[offset] + LOCK_S)
            if own.outcome == CONFIRMED:
                locked[offset] = sent[offset]
    return found


def faults_in(deliveries: Iterable[Delivery], offsets: Collection[int], dead: Collection[int]) -> list[str]:
    """The broken promises in a history, given the offsets that were sent and the offsets of the dead letters."""
    by_offset: dict[int, list[Delivery]] = defaultdict(list)
    for each in deliveries:
        by_offset[each.offset].append(each)
    faults = [f"never sent: {offset}" for offset in {*by_offset, *dead}.difference(offsets)]
    for offset in offsets:
        own = by_offset[offset]
        accepted = [each for each in own if each.answer == "accept" and each.outcome != NOT_HELD]
        if not accepted and offset not in dead:
            faults.append(f"lost: {offset}, {own}")
        if offset in dead and any(each.is_done and each.is_timely for each in accepted):
            faults.append(f"accepted, and dead too: {own}")
        for one, other in permutations(own, 2):
            is_inside = one.got < other.asked and other.got < one.held_until
            if is_inside or one.got <= other.got < min(one.held_until, other.held_until):
                faults.append(f"held by two: {one} and {other}")
            elif one.is_done and other.asked > (one.got if one.is_timely else one.heard):
                faults.append(f"came back: {one}, then {other}")
            elif one.is_done and other.is_done and one.is_timely and other.is_timely and one.got < other.got:
                faults.append(f"finished twice: {one} and {other}")
    return faults
