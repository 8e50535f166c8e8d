"""One instance of a seeded program, on a machine of its own. It checks the rules that it can see by itself."""

import asyncio
from collections import deque
from contextlib import suppress
from itertools import groupby

from simulation.events import US_PER_S
from simulation.programs import rules
from simulation.programs.script import BUSY, HANG_S, POLL_LIMIT_S, QUIET, WORK_S

from walrusmq.client import Consumer, NotAcknowledged, Producer, ShareConsumer, TopicPartition

MAX_UNSENT = 6
"""A result must have left by the time that this many later ones are enqueued. After a long block, it leaves at once."""
MAX_WAIT_S = 8


class Outage(Exception):
    """The program's database is down."""


class Program:
    def __init__(self, world, name, troubles=()):
        self.world = world
        self.script = world.script
        self.name = name
        self.machine = world.add_client_machine(name)
        self.chance = world.random(name)
        self.troubles = troubles
        self.is_source = self.script.way == "source" and not world.programs
        """Only the first program blocks. Its loop would run again if another's block outlasted its own."""
        self.once = {trouble: world.now_s + self.chance.uniform(0, 8) for trouble in ("hang", "freeze")}

        self.consumer = None
        self.owned = set()
        self.sought = {}
        self.highest_begun = {}
        self.lanes = set()
        self.unsent = deque()
        self.hanging = 0
        self.is_blocked = False
        self.is_stopping = False
        self.waited_s = 0
        """For how long the quiet partition's next record has waited, although the program could have taken it."""

        self.reading = None
        self.task = world.spawn_on(self.machine, self.run())

    async def run(self):
        async with Producer(self.world.address) as self.producer:
            if self.is_source:
                await self.read_source()

            with suppress(*[NotAcknowledged] * self.script.has("hang", "freeze")):
                async with self.new_consumer() as self.consumer:
                    self.reading = asyncio.create_task(self.read())
                    with suppress(asyncio.CancelledError):
                        await self.reading

            self.consumer = None

    def new_consumer(self):
        script = self.script
        topics = self.world.address, "busy", "quiet"
        if script.is_shared:
            return ShareConsumer(*topics, group="g", auto_offset_reset="earliest")

        options = {"assignors": [script.assignor]} if script.assignor else {"group_protocol": "consumer"}
        if script.has_poll_limit:
            options["max_poll_interval_ms"] = POLL_LIMIT_S * 1000 if script.block_s * script.concurrency < 9 else None
        self.has_poll_limit = options.get("max_poll_interval_ms") is not None
        if script.is_static:
            options["group_instance_id"] = self.name

        listeners = {"on_assigned": self.owned.update, "on_revoked": self.give_up, "on_lost": self.lose}
        return Consumer(*topics, group="g", **listeners, **options)

    def give_up(self, partitions):
        self.owned -= partitions
        for where in partitions:
            self.sought.pop(where, None)

    def lose(self, partitions):
        self.world.hold(self.script.has("hang", "freeze"), rules.DUE_WORK, f"the group has dropped {self.name}")
        self.give_up(partitions)

    def stop(self):
        self.is_stopping = True
        if self.reading is None or self.consumer is None:
            return

        if "process" in self.script.way:
            self.consumer.stop_processing()
        elif not self.lanes:
            self.reading.cancel()

    async def read_source(self):
        while self.world.is_troubled:
            self.block(HANG_S if self.is_due("freeze") else self.script.block_s)
            await self.enqueue_result()

    async def read(self):
        script = self.script
        consumer = self.consumer
        if self.is_stopping:
            return

        if script.way == "process":
            await consumer.process(self.handle, concurrency=script.concurrency, order=script.order, retries=100)
        elif script.way == "share process":
            await consumer.process(self.handle, concurrency=script.concurrency)
        else:
            max_wait_ms = 300 if script.is_gathering else None
            async for item in consumer.batches(2, max_wait_ms=max_wait_ms) if script.way == "batches" else consumer:
                await self.handle_in_loop(item if script.way == "batches" else [item])
                if self.is_stopping:
                    with suppress(*[Exception] * script.has("hang", "freeze")):
                        await consumer.commit()
                    return

    async def handle_in_loop(self, records):
        for _, part in groupby(records, lambda record: record[:2]):
            await self.handle_part(list(part), first=records[0])

    async def handle_part(self, records, first):
        for record in records:
            try:
                if not await self.handle(record, is_first=record is first):
                    return
            except Outage:
                self.consumer.release(record) if self.script.is_shared else self.seek_back(record)
                return

            if self.script.is_shared:
                self.consumer.accept(record)

    async def handle(self, record, is_first=True):
        """Returns False if the record will come again."""
        where = TopicPartition(*record[:2])
        lane = self.world.lane_of(where, record.offset)
        self.machine.note(f"begins {where} at {record.offset}")
        if is_first:
            self.check_beginning(where, record, lane)
        else:
            self.sought.pop(where, None)
        if where == QUIET:
            self.waited_s = 0

        self.lanes.add(lane)
        try:
            is_handled = await self.work(where, record)
            if is_handled:
                self.world.mark_handled(where, record.offset)
            if self.script.way == "pipeline":
                await self.enqueue_result()
        finally:
            self.lanes.discard(lane)
        return is_handled

    def check_beginning(self, where, record, lane):
        hold = self.world.hold
        what = f"{self.name} begins {where} at {record.offset}"
        if self.script.is_shared:
            hold(record.is_held or self.script.has("freeze"), rules.DUE_WORK, f"{what} without its lock")
            hold(not self.is_stopping, rules.CLEAN_STOP, what)
            return

        hold(where in self.owned, rules.ONLY_WANTED, f"{what}, which it doesn't own")
        hold(where not in self.consumer.paused(), rules.ONLY_WANTED, f"{what}, which is paused")

        sought = self.sought.pop(where, None)
        is_alone = not any(other[0] == where for other in self.lanes)  # otherwise the sought record's lane may be busy
        hold(sought is None or not is_alone or record.offset <= sought, rules.ONLY_WANTED, f"{what} after a seek")

        highest = self.highest_begun.get(where, -1)
        hold(not self.is_stopping or record.offset < highest, rules.CLEAN_STOP, f"{what}, which fills no gap")
        self.highest_begun[where] = max(highest, record.offset)

        hold(lane not in self.lanes, rules.IN_ORDER, f"{what} beside another of its lane")
        earlier = [offset for offset in self.world.unhandled[where] if offset < record.offset]
        hold(all(self.world.lane_of(where, offset) != lane for offset in earlier), rules.IN_ORDER, f"{what} too early")

    async def work(self, where, record):
        if where == QUIET or not self.world.is_troubled:
            await asyncio.sleep(0.01)
            return True

        if self.is_due("hang"):
            await self.hang(where, record.offset)
        elif self.is_due("freeze"):
            self.block(HANG_S)
        elif "block" in self.troubles:
            self.block(self.script.block_s)
            self.count_wait(0.1)
        else:
            await asyncio.sleep(self.chance.uniform(0, 2 * WORK_S) * self.script.concurrency)

        if self.happens("fail") and getattr(record, "delivery_count", 1) == 1:
            raise Outage
        if self.script.is_shared:
            return True

        if self.happens("pause") and (paused := self.chance.choice(BUSY)) in self.consumer.assignment():
            self.consumer.pause(paused)
            asyncio.get_running_loop().call_later(self.chance.uniform(0, 5), self.resume)
        if self.happens("seek"):
            self.seek_back(record)
            return False
        return True

    def happens(self, trouble):
        return trouble in self.troubles and self.chance.random() < 0.15

    def is_due(self, trouble):
        if trouble not in self.troubles or self.world.now_s < self.once[trouble]:
            return False
        self.once[trouble] = float("inf")
        return True

    def block(self, seconds):
        self.is_blocked = True
        self.machine.process.block(int(seconds * US_PER_S))
        self.is_blocked = False

    async def hang(self, where, offset):
        self.hanging += 1
        await asyncio.sleep(HANG_S)
        self.hanging -= 1

        if self.script.has("freeze"):  # the clients may not have run since
            return

        if not self.script.is_shared and self.has_poll_limit:
            self.world.hold(not self.owned, rules.STEPS_OUT, f"{self.name} still has {self.owned}")

        # A batch is named by its first record, and a revocation that has timed out by its partition.
        wanted = (f"offset {offset}", f"offset {offset - (self.script.way == 'batches')}", "have been in progress")
        is_named = any(str(where) in line and part in line for line in self.world.warnings for part in wanted)
        is_gone = not self.script.is_shared and where not in self.owned
        self.world.hold(is_named or is_gone, rules.NAMED, f"{where} at {offset} has hung in silence")

    def seek_back(self, record):
        where = TopicPartition(*record[:2])
        if where in self.consumer.assignment():
            self.consumer.seek(where, record.offset)
            self.sought[where] = record.offset

    def resume(self):
        if not self.reading.done():
            self.consumer.resume()

    async def enqueue_result(self):
        delivery = await self.producer.enqueue("results", b"result")
        delivery.add_done_callback(
            lambda done: self.world.hold(not done.exception(), rules.OWN_TIME, "a result failed")
        )

        self.unsent.append(delivery)
        has_blocked_long = self.is_source and self.script.block_s >= 1
        if len(self.unsent) > (0 if has_blocked_long else MAX_UNSENT):
            is_sent = self.unsent.popleft().done()
            self.world.hold(is_sent or not self.world.is_troubled, rules.DUE_WORK, "the results don't leave")

    def count_wait(self, seconds):
        """Count a time in which the quiet partition could have had its turn."""
        if self.consumer is None or self.is_blocked or self.is_stopping or self.hanging >= self.script.concurrency:
            return

        if self.script.is_shared:
            is_due = not self.script.has("rebalance", "stop", "fail", "freeze")
        else:
            is_due = QUIET in self.owned and not self.consumer._reader.is_rebalancing

        self.waited_s = self.waited_s + seconds if is_due and self.world.unhandled[QUIET] else 0
        self.world.hold(self.waited_s < MAX_WAIT_S, rules.NONE_WAITS, f"{QUIET} waits in {self.name}")
