"""Faults that change synced data: any file may be damaged, shortened, removed or put back to an older state.

With replication, only one machine (the *victim*) is damaged, so every record must survive. With one replica, records do
get lost. Then only losses that the node can detect are injected, and it must not give any offset out again.
"""

import re
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from simulation.brokers.checks import log_path
from simulation.brokers.disk import DATA, METADATA, TOPICS, File, Folder
from simulation.brokers.machine import Machine
from simulation.brokers.records import MARK
from simulation.events import US_PER_S

from walrusmq.consensus.sync_mark import MARK_FILE
from walrusmq.protocol.errors import KafkaError
from walrusmq.protocol.records.batch import decode_batches
from walrusmq.protocol.records.scan import CorruptLog, scan_headers
from walrusmq.segments.log.expected_files import EXPECTED_FILE

if TYPE_CHECKING:
    from simulation.brokers.world import BrokerWorld

ROT = b"<rot>"
OUTAGE_FRACTION = 0.7
"""The fraction of the seeds with damage and replication that begin with an outage of all nodes."""
IDENTITY = f"{DATA}/node.json"
FRAME = re.compile(rb"WQj1.{16}", re.DOTALL)
"""How each frame of the journal begins."""


class Damage:
    """The faults take a machine and a duration, like those of `Faults`."""

    def __init__(self, world: BrokerWorld) -> None:
        self._world = world
        self._chance = world.random("damage")
        self.victim: Machine | None = None
        self._harmed: set[tuple[int, str]] = set()
        self._past: list[dict[str, bytes]] = []
        """Earlier contents of the victim's files, by path, oldest first."""

    def begin(self) -> dict[Callable[[Machine, int], object], int]:
        """Begin the damage, and return its faults for this seed. They replace all others that lose a disk."""
        if self._world.plan.copies == 1:
            return {self.lose_with_proof: 12} if self._world.plan.fsync == "batch" else {}
        self.victim = self._chance.choice(self._world.in_service)
        self.victim.disk.written_back.add(f"{DATA}/{MARK_FILE}")
        self._remember()
        if self._chance.random() < OUTAGE_FRACTION:
            self._begin_with_an_outage()
        return {self.damage_files: 6, self.damage_in_a_crash: 5, self.damage_in_an_outage: 10, self.damage_in_a_stop: 4}

    def _begin_with_an_outage(self) -> None:
        """Damage the victim while the cluster still trusts it. Later it has usually reported a loss already."""
        world = self._world
        world.run_for(US_PER_S)
        self.damage_in_an_outage(self.victim, US_PER_S // 2)
        world.statistics.faults["damage in an outage"] += 1
        world.run_for(5 * US_PER_S // 2)

    def has_harmed(self, machine: Machine, path: str) -> bool:
        """Whether the file, or a folder above it, has ever been harmed. Its node needn't have noticed."""
        return any(number == machine.number and f"{path}/".startswith(f"{each}/") for number, each in self._harmed)

    def batch_starts(self, machine: Machine, path: str) -> list[int]:
        return _batch_starts(path, machine.disk.content(path))

    def is_garbled(self, data: bytes) -> bool:
        """Whether a consumer would notice damage in these batches."""
        try:
            list(decode_batches(data if self._harmed else b""))
        except KafkaError:
            return True
        return False

    def _remember(self) -> None:
        if not self._world.is_ending:
            self._past.append({path: bytes(file.cached) for path, file in self.victim.disk.files(DATA)})
            self._world.events.after(US_PER_S // 2, self._remember)

    # With replicas

    def damage_files(self, *_: object) -> None:
        """Damage one or more of the victim's files, whether or not its node is running."""
        if self._world.sick_disks.is_another_unreadable(self.victim):
            return
        for _ in range(self._chance.choice([1, 1, 3])):
            self._harm_something(self.victim)

    def damage_in_a_crash(self, _: Machine, duration_us: int) -> None:
        faults = self._world.faults
        self._chance.choice([faults.kill, faults.cut_power])(self.victim, duration_us)
        self.damage_files()

    def damage_in_a_stop(self, _: Machine, duration_us: int) -> None:
        """Stop all nodes cleanly, and damage the victim before it is back."""
        for machine in self._world.in_service:
            self._world.faults.stop(machine, 2 * US_PER_S + self._chance.randint(0, duration_us // 4))
        self._later(self.damage_files)

    def damage_in_an_outage(self, _: Machine, duration_us: int) -> None:
        """Crash all nodes, and damage the victim. The other disks usually read slowly, so the victim is back first."""
        world, chance = self._world, self._chance
        end = chance.choice([world.faults.kill, world.faults.kill, world.faults.cut_power])
        are_slow = chance.random() < 0.8
        for machine in world.in_service:
            down_us = chance.randint(0, duration_us // 4)
            end(machine, down_us)
            if machine is not self.victim and are_slow:
                machine.disk.reads_slowly_until_us = world.events.now_us + down_us + 4 * US_PER_S
        if chance.random() < 0.8:
            self.put_back(self.victim, DATA, chance.choice(self._past[-5:][:3]), only=self._is_about_logs)
        else:
            self.damage_files()

    @staticmethod
    def _is_about_logs(path: str) -> bool:
        """Whether the file is a log or describes logs. A node can't detect a rollback of all such files together."""
        return bool(re.match(rf"{TOPICS}/(\w+-\d+/|journal)|{DATA}/{EXPECTED_FILE}", path))

    def _harm_something(self, machine: Machine) -> None:
        chance, image = self._chance, self._world.checks.image
        files = [path for path, _ in machine.disk.files(DATA) if "set-aside" not in path]
        opened = [log_path(topic, index, partition.open) for topic, index, partition in image.partitions()]
        folders = sorted({path.rpartition("/")[0] for path in files} - {DATA})
        kinds = [
            [path for path in opened if machine.disk.content(path)],
            [path for path in files if "/journal" in path],
            [path for path in files if path.startswith(f"{METADATA}/")],
            [
                path
                for path in files
                if path.endswith((".index", ".times", ".sums", ".checkpoint", ".producers", ".aborts"))
            ],
            files,
            folders,
        ]
        path = chance.choice(chance.choice([kind for kind in kinds if kind] or [[TOPICS]]))
        older = partial(self.put_back, past=chance.choice(self._past))
        ways = [self.remove, older] if path not in files else [self.remove, older, self.rot, self.zero, self.shorten]
        chance.choice(ways)(machine, path)

    def record_harm(self, machine: Machine, path: str, what: str) -> None:
        machine.note(f"has {what} {path}")
        self._harmed.add((machine.number, path))
        checks = self._world.checks
        checks.losers.add(machine)
        checks.will_be_damaged(machine, path)
        if path.startswith(TOPICS) and self.victim is not None:
            checks.records.lose(machine, checks.records.all)
        if path.startswith(f"{TOPICS}/journal") and self._world.plan.copies == 1:
            # after a log's sync has failed, the journal has the only durable copy of its last records
            self._harmed |= {
                each for each in checks.unsyncable if each[0] == machine.number and each[1].endswith(".log")
            }
        if path == IDENTITY:  # the node says that it must be restored
            self._later(partial(_overwrite, machine, path, self._past[0][path]))

    def remove(self, machine: Machine, path: str) -> None:
        self.record_harm(machine, path, "lost")
        machine.disk.wipe(path)
        if path in (TOPICS, METADATA):  # a node only creates these folders when it starts
            self._later(partial(self._world.faults.kill, machine, 0))

    def _later(self, action: Callable[[], None]) -> None:
        self._world.faults.ends_us = max(self._world.faults.ends_us, self._world.events.now_us + US_PER_S + 1)
        self._world.events.after(US_PER_S, action)

    def shorten(self, machine: Machine, path: str) -> None:
        content = machine.disk.content(path)
        size = self._chance.choice([self._chance.randint(0, len(content)), *_batch_starts(path, content)[-3:]])
        self.record_harm(machine, path, f"only {size} of {len(content)} bytes left of")
        _overwrite(machine, path, content[:size])

    def cut_last_batch(self, machine: Machine, path: str) -> None:
        self.record_harm(machine, path, "lost the last batch of")
        _overwrite(machine, path, machine.disk.content(path)[: self.batch_starts(machine, path)[-1]])

    def rot(self, machine: Machine, path: str, at: int | None = None) -> None:
        content = bytearray(machine.disk.content(path))
        at = self._place(path, content) if at is None else at
        self.record_harm(machine, path, f"rot at byte {at} of")
        content[at : at + len(ROT)] = ROT[: len(content) - at]
        _overwrite(machine, path, content)

    def zero(self, machine: Machine, path: str) -> None:
        content = bytearray(machine.disk.content(path))
        end = min(len(content), self._place(path, content) + 20)
        start = max(0, end - self._chance.choice([30, 512]))
        self.record_harm(machine, path, f"zeros in bytes {start} to {end} of")
        content[start:end] = bytes(end - start)
        _overwrite(machine, path, content)

    def _place(self, path: str, content: bytearray) -> int:
        """Choose the position to damage. In a log, it is a batch's length or content: `bit_rot` covers the rest."""
        if starts := _batch_starts(path, content):
            return min(self._chance.choice(starts) + self._chance.choice([7, 30, 63]), len(content) - len(ROT))
        return self._chance.randint(0, max(0, len(content.rstrip(b"\0")) - len(ROT)))

    def put_back(
        self, machine: Machine, path: str, past: dict[str, bytes], only: Callable[[str], bool] = lambda _: True
    ) -> None:
        """Give a file, or all files in a folder, their older content. Remove the files that were created since."""
        present = [each for each, _ in machine.disk.files(path)] or [path]
        for each in sorted({*present, *(each for each in past if each.startswith(f"{path}/"))}):
            content, parent = machine.disk.content(each), machine.disk.find(each.rpartition("/")[0])
            if only(each) and content != past.get(each) and isinstance(parent, Folder):
                self.record_harm(machine, each, "an older state of")
                _overwrite(machine, each, past[each]) if each in past else machine.disk.wipe(each)

    # With one replica

    def lose_with_proof(self, machine: Machine, duration_us: int) -> bool:
        """Cut the power, and then damage or remove the journal or an open log, in a way that the node can detect."""
        world, checks = self._world, self._world.checks
        if self._chance.random() < 0.7:
            machine = world.machine_of(checks.partition(world.partitions[0]).open.leader)
        if not machine.is_serving:
            return False
        machine.disk.written_back.add(f"{DATA}/{EXPECTED_FILE}")
        listed = machine.disk.content(f"{DATA}/{EXPECTED_FILE}") or b""
        world.faults.cut_power(machine, duration_us)
        led = list(checks.image.partitions_led_by(machine.node_id))
        logs = [log_path(topic, index, partition.open) for topic, index, partition in led]
        harms = []
        for path, file in machine.disk.files(TOPICS):
            if path.startswith(f"{TOPICS}/journal"):
                frames = [each.start() for each in FRAME.finditer(file.cached) if file.cached.startswith(each[0])]
                harms += [partial(self.rot, machine, path, at + self._chance.randrange(40)) for at in frames[:-2]] * 3
                harms += [partial(self.remove, machine, path)] if path.rpartition("/")[2].encode() in listed else []
            elif path in logs and (path.removeprefix(f"{TOPICS}/").encode() in listed or not path.endswith("01.log")):
                harms.append(partial(self.remove, machine, path))
        if not harms:
            return False
        at_stake = (file.cached for path, file in machine.disk.files(TOPICS) if path in logs or "/journal" in path)
        records = [checks.records.all[int(number)] for number in MARK.findall(b"".join(at_stake))]
        for record in records:
            record.keeps_offset_spent |= not record.is_forfeit
        checks.records.lose(machine, records)
        for topic, index, _ in led:  # their last markers are at stake too
            checks.records.shake((topic.name, index))
        self._chance.choice(harms)()
        return True


def _batch_starts(path: str, content: bytearray) -> list[int]:
    starts = []
    if path.startswith(TOPICS) and path.endswith(".log"):
        try:
            for at, _ in scan_headers(lambda size, at: bytes(content[at : at + size]), 0, len(content)):
                starts.append(at)
        except CorruptLog:
            return starts
    return starts


def _overwrite(machine: Machine, path: str, content: bytes | bytearray) -> None:
    """Change a file in place, on the medium too."""
    disk, file = machine.disk, machine.disk.find(path)
    if not isinstance(file, File):
        disk.change((path, file := File(next(disk.numbers), path)))
        disk.persist(lambda _: True)
    file.cached, file.stable, file.dirty = bytearray(content), bytearray(content), set()
