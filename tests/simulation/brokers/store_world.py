"""Clusters that share one bucket, whose operators clone disks, damage objects, and restore from the bucket.

Each clone or restore begins a new cluster. A cluster must serve each record that it has acknowledged or inherited,
unless a fault destroys the last intact copy. The seed draws a *plot*: a short sequence of such actions and faults.
"""

import asyncio
import copy
import re
from collections.abc import Coroutine, Iterable, Iterator
from contextlib import ExitStack
from functools import partial
from itertools import count
from typing import Any, NamedTuple
from unittest.mock import patch

from simulation.brokers.checks import Checks
from simulation.brokers.disk import TOPICS
from simulation.brokers.machine import INTERNAL_PORT, Machine
from simulation.brokers.mistakes import Edit, _edited
from simulation.brokers.plan import Plan
from simulation.brokers.store_users import MARK, TRANSACTION_MS, Cluster, User
from simulation.brokers.world import STARTS, BrokerWorld
from simulation.brokers.wrong_clocks import HOUR_MS
from simulation.events import US_PER_S
from simulation.statistics import Statistics
from simulation.violations import Violation
from support.external.buckets import MemoryBucket
from support.nodes.restores import decoded_snapshot

from walrusmq.broker.object_store import availability, backlog, repairs, rewrites, snapshots
from walrusmq.broker.object_store.bucket import Refused, Throttled

KEPT = "no record is lost while an intact copy exists"
OWN = "a cluster serves no record of another cluster"
COMMITTED = "only committed transactions are served"
IN_TIME = "a record reaches the store in time"
HEALED = "once the faults end, every segment has an intact object and its replicas"

URL = "file:///simulated"
MAX_CLUSTERS = 3
UNREAD_US = US_PER_S
"""An object isn't damaged for this long after a read: a node that has just verified it may remove its own replica."""
SNAPSHOT_MS = 2_000
GRACE_MS = 1_500
STORED_S = 8
"""Enough for a tail and a snapshot, or else for a seal and its upload."""
PROMISED_S = 12
"""With tails, a restore has each record that is this old, unless an object was harmed."""
QUICKER = (
    (availability, "CHECK_S", 0.5),
    (backlog, "GRACE_MS", GRACE_MS),
    (backlog, "SEALED_BYTES", 2_000),
    (rewrites, "DEFERRED_BYTES", 200),
    (snapshots, "EARLY_MS", 300),
    (repairs, "DELAYS_PER_SCRUB", 1),
    (repairs, "LASTING_S", 0.5),
)
"""Timers that are shortened in proportion to the settings, so a clone is still noticed before objects are deleted."""


class Plot(NamedTuple):
    """The actions of one run, as names of `StoreWorld`'s methods, and the first cluster's size and settings."""

    actions: tuple[str, ...]
    nodes: int = 1
    local_retention_bytes: int | None = 0
    file_delete_delay_ms: int = 0
    upload_ms: int = 0
    """The interval of tails. With 0 there are none, and every second record seals a segment."""
    segment_entries: int = 2
    fsync: str = "batch"


class _Bucket(MemoryBucket):
    def __init__(self, world: StoreWorld) -> None:
        super().__init__(world.random("bucket"))
        self._events = world.events
        self.used_us: dict[str, int] = {}
        self.refused = ""
        """If set, uploads fail whose keys have this part."""
        self.throttled = ""
        """The same, with an error that may pass."""
        self.put_s = 0.0
        """How much longer the upload of a segment or a tail takes."""
        self.rewrite_s = 0.0
        """How much longer the upload of a compacted segment takes."""

    async def put(self, key: str, data: Any) -> None:
        if self.refused and self.refused in key:
            raise Refused("the store refuses")
        if self.throttled and self.throttled in key:
            raise Throttled("slow down")
        if self.put_s and re.search("/(segments|tails)/", key):
            await asyncio.sleep(self.put_s)
        if self.rewrite_s and re.search(r"/segments/.*/\d+-[1-9]", key):
            await asyncio.sleep(self.rewrite_s)
        await super().put(key, data)

    async def _object(self, key: str) -> bytes:
        found = await super()._object(key)
        self.used_us[key] = self._events.now_us
        return found


class _Checks(Checks):
    """Turns off the checks that assume a single cluster. Tracebacks still fail a seed."""

    def _pass(self, *_: object, **__: object) -> None:
        pass

    watch = written = synced = removed = check_holder = lost_power = _pass

    def start_failed(self, machine: Machine, error: Exception) -> None:
        machine.note(f"can't start: {error}")
        if "can't restore" in str(error) and "the answer was lost" not in str(error):
            cluster = self._world.cluster_of[machine]
            cluster.given = cluster.instead


class StoreWorld(BrokerWorld):
    """One seed. `run` raises Violation if a promise is broken."""

    option = " --store"

    def __init__(self, seed: int, *, plot: Plot | None = None, minutes: int | None = None, **more: Any) -> None:
        """Each of ``minutes`` adds thirty actions."""
        super().__init__(seed, plan=Plan(), **more)
        self._chance = chance = self.random("plot")
        nodes = chance.choice([1, 1, 1, 3])
        actions = [*ACTIONS, *(("outage",) * 3 if nodes > 1 else ("clone",) * 2)]
        upload_ms = chance.choice([0, 300, 300, 1_000])
        actions += TAIL_ACTIONS if upload_ms else ()
        self.plot = plot or Plot(
            tuple(chance.choices(actions, k=chance.randint(3, 6) + 30 * (minutes or 0))),
            nodes,
            chance.choice([None, 0, 0, 300]),
            chance.choice([0, 3_000]),
            upload_ms,
            chance.choice([5, 12, 1_000]) if upload_ms else 2,
            chance.choice(["batch", "batch", "never"]) if upload_ms and nodes == 1 else "batch",
        )
        self.restore_ms = 0 if plot else self.random("restore points").choice([0, 2_000])
        """It is short, so that the objects of deleted topics go during the run."""
        self.bucket = _Bucket(self)
        self.bucket.delay_s = 0.005
        self.checks = _Checks(self)
        self.numbers = count()
        self.clusters: list[Cluster] = []
        self.cluster_of: dict[Machine, Cluster] = {}
        self.transactional: set[bytes] = set()
        self.acknowledged_us: dict[bytes, int] = {}
        """When each record outside a transaction was acknowledged."""
        self._harmed: dict[str, int] = {}
        """When each object was damaged."""

    def settings(self, machine: Machine) -> dict[str, object]:
        cluster = self.cluster_of[machine]
        given: dict[str, object] = {
            "cluster.secret": "the same on all nodes",
            "lease.ms": 1_500,
            "replica.rejoin.ms": 200,
            "repair.delay.ms": 1_000,
            "monitor.check.ms": 500,
            "log.retention.check.interval.ms": 1_000,
            "log.segment.delete.delay.ms": self.plot.file_delete_delay_ms,
            "scrub.bytes.per.second": 1 << 24,
            "remote.storage.url": URL,
            "remote.storage.delete.delay.ms": 4_000,
            "remote.snapshot.interval.ms": SNAPSHOT_MS,
            "remote.snapshot.count": 2,
            "remote.storage.upload.ms": self.plot.upload_ms,
            "transaction.state.log.num.partitions": 1,
            "topic.restore.ms": self.restore_ms,
            "fsync": self.plot.fsync,
        }
        if self.plot.local_retention_bytes is not None:
            given["log.local.retention.bytes"] = self.plot.local_retention_bytes
        if others := [f"{each.host}:{INTERNAL_PORT}" for each in cluster.machines if each is not machine]:
            given["join"] = ",".join(others)
        return given | cluster.given

    def run(self) -> Statistics:
        with ExitStack() as stack:
            for change in QUICKER:
                stack.enter_context(patch.object(*change))
            return super().run()

    def _found_cluster(self) -> None:
        self.trace.note("world", str(self.plot))
        self.clusters.append(cluster := Cluster([]))
        for _ in range(self.plot.nodes):
            self._add_machine(cluster).start()
            self.run_until(self._not_serving, STARTS, 10_000)
        voters = self.plot.nodes
        self.run_until(lambda: len(cluster.machines[0].node.log.core.configuration.voters) < voters, STARTS)
        self.new_topic(cluster)

    def _add_machine(self, cluster: Cluster) -> Machine:
        cluster.machines.append(machine := self.add_machine())
        self.cluster_of[machine] = cluster
        return machine

    def turmoil(self) -> None:
        for action in self.plot.actions:
            cluster = self._chance.choice(self.clusters)
            self.trace.note("world", f"{action}: {cluster.machines}")
            self.statistics.faults[action.replace("_", " ")] += 1
            getattr(self, action)(cluster)
            self._pause(self._chance.choice([0.0, 0.3, 2.0]))

    def _calm(self) -> None:
        self.trace.note("world", "calm from here on")
        self._pause(8)  # long enough for the nodes to delete the objects that they consider unused
        for cluster in self.clusters:
            self._check_records(cluster)
            if self._has_unread_damage(cluster):
                self._empty_caches(cluster)
                self._check_records(cluster)

        self.run_until(lambda: next(self._unhealed(), None), HEALED, US_PER_S // 2)
        for machine in self.in_service:
            machine.process.report_lost_errors()
        self.run_for(0)

    def _has_unread_damage(self, cluster: Cluster) -> bool:
        """An object without holders isn't scrubbed, so no node sees its damage while a cache serves the readers."""
        keys = [segment.stored_key for segment in cluster.segments() if not segment.holders]
        return any(self.bucket.used_us.get(key, 0) < self._harmed.get(key, 0) for key in keys)

    def _empty_caches(self, cluster: Cluster) -> None:
        for machine in cluster.machines:
            machine.kill()
            self.events.after(US_PER_S // 2, machine.start)
        self._await_restarts()

    def _await_restarts(self) -> None:
        """Run until all nodes serve. Those that are down must start within a second."""
        self._pause(1)
        self.run_until(self._not_serving, STARTS)

    def _pause(self, seconds: float) -> None:
        self.run_for(int(seconds * US_PER_S))

    def _do(self, work: Coroutine[Any, Any, None], check: str = STARTS) -> None:
        task = self.spawn(work)
        self.run_until(lambda: not task.done() and f"{work.__qualname__} doesn't end", check, 50_000)

    def _check_records(self, cluster: Cluster) -> None:
        found: set[bytes] = set()
        self._do(User(self, cluster).read(found), KEPT)
        self.statistics.records_read += len(found)
        if lost := cluster.owed - found:
            raise Violation(KEPT, f"{cluster.machines} has lost {sorted(lost)}")
        if strange := found - cluster.known:
            raise Violation(
                COMMITTED if strange <= self.transactional else OWN, f"{cluster.machines} serves {sorted(strange)}"
            )

    def _is_intact(self, key: str) -> bool:
        return key in self.bucket.objects and key not in self._harmed

    def _marks_in(self, keys: Iterable[str]) -> set[bytes]:
        return {mark for key in keys if self._is_intact(key) for mark in MARK.findall(self.bucket.objects[key])}

    def _synced(self, cluster: Cluster) -> set[bytes]:
        """The records that must survive a power loss. Without syncs, only those that were uploaded."""
        if self.plot.fsync == "batch":
            return set(cluster.owed)
        return cluster.owed & self._marks_in(each.stored_key for each in (*cluster.segments(), *cluster.tails()))

    def _unhealed(self) -> Iterator[str]:
        for cluster in self.clusters:
            copies = len(cluster.machines) if self.plot.local_retention_bytes is None and not cluster.given else 0
            for each in cluster.segments():
                is_stored = self._is_intact(each.stored_key) and each.stored_key.startswith(cluster.image.store.folder)
                if not is_stored or len(each.holders) < copies:
                    yield f"{cluster.machines} has {each}"
            for tail in cluster.tails():
                if not (self._is_intact(tail.stored_key) and tail.stored_key.startswith(cluster.image.store.folder)):
                    yield f"{cluster.machines} has {tail}"

    def _snapshots(self, cluster: Cluster) -> list[str]:
        return sorted(key for key in self.bucket.objects if key.startswith(f"{cluster.image.store.folder}/snapshots/"))

    def _await_snapshots(self) -> None:
        """Run until each cluster has uploaded a snapshot of its current metadata."""
        wanted = {cluster: cluster.image.applied_index for cluster in self.clusters}

        def lacking() -> list[Cluster]:
            newest = {
                cluster: [int(each.rpartition("/")[2][:12]) for each in self._snapshots(cluster)] for cluster in wanted
            }
            return [cluster.machines for cluster in wanted if max(newest[cluster], default=0) < wanted[cluster]]

        self.run_until(lacking, HEALED)

    # The actions

    def write(self, cluster: Cluster) -> None:
        self._do(User(self, cluster).write(self._chance.randint(2, 6)))

    def trickle(self, cluster: Cluster) -> None:
        """Write so slowly that each record gets a tail of its own."""
        for _ in range(self._chance.randint(2, 7)):
            self._do(User(self, cluster).write(1))
            self._pause(self.plot.upload_ms / 1000)

    def transact(self, cluster: Cluster) -> None:
        async def together() -> None:
            await asyncio.gather(*(User(self, cluster).transact() for _ in range(3)))

        if self.plot.fsync == "batch":  # otherwise a crash may leave a transaction open for ever
            self._do(together())

    def crash(self, cluster: Cluster) -> None:
        """All machines lose power in the middle of their work."""
        self._chance.choice([self.write, self.trickle, self.transact])(cluster)
        self._pause(self._chance.uniform(0, self.plot.upload_ms / 1000))
        cluster.owed = self._synced(cluster)
        for machine in cluster.machines:
            machine.lose_power()
            self.events.after(self._chance.randint(1, US_PER_S), machine.start)
        self._await_restarts()
        self.write(cluster)

    def lose_log(self, cluster: Cluster) -> None:
        """The only replica of the open segment is cut short after a clean stop. Its tails bring everything back."""
        self.trickle(cluster)
        self._chance.choice([self.write, self.transact])(cluster)
        machine = cluster.machines[0]
        partition = machine.node.led.by_name.get(cluster.topic, {}).get(0)
        if len(cluster.machines) > 1 or self._harmed or not partition.log.position:
            return
        log_path = partition.log.file.path
        machine.stop(US_PER_S)
        self.run_until(lambda: machine.node, STARTS, 10_000)
        for path, file in machine.disk.files(TOPICS):
            if path == log_path:
                del file.cached[self._chance.randrange(len(file.cached)) :]
                file.sync(file.cached)
        self._await_restarts()
        self.write(cluster)

    def damage_log(self, cluster: Cluster) -> None:
        """After a crash, a record is damaged in the only replica of the open segment. Its tail brings it back."""
        self.trickle(cluster)
        self._chance.choice([self.write, self.transact])(cluster)
        machine = cluster.machines[0]
        marks = sorted(self._marks_in(tail.stored_key for tail in cluster.tails()))
        if len(cluster.machines) > 1 or self._harmed or not marks:
            return

        mark = self._chance.choice(marks)
        cluster.owed = self._synced(cluster)
        machine.lose_power()
        for path, file in machine.disk.files(TOPICS):
            if path.endswith(".log") and mark in file.cached:
                file.cached[file.cached.index(mark)] ^= 1
                file.sync(file.cached)

        machine.start()
        self.run_until(self._not_serving, STARTS)
        self.write(cluster)
        self._check_records(cluster)

    def wrong_clock(self, cluster: Cluster) -> None:
        """The clocks are hours off for a while, during which a segment begins and a snapshot is taken."""
        by_ms = self._chance.choice([8, 8, -8]) * HOUR_MS
        for machine in cluster.machines:
            machine.set_clock_off(by_ms)
            self.events.after(4 * US_PER_S, partial(machine.set_clock_off, 0))
        self._pause(0.2)
        self.new_topic(cluster)
        self.run_until(lambda: any(each.clock_off_ms for each in cluster.machines), STARTS)
        self.trickle(cluster)

    def new_topic(self, cluster: Cluster) -> None:
        """Replace the topic. The old topic's objects are then deleted, unless another cluster needs them."""
        self._do(User(self, cluster).replace_topic())
        self.write(cluster)
        self._await_snapshots()

    def stumble(self, cluster: Cluster) -> None:
        """The store is slow, and loses answers."""
        bucket = self.bucket
        bucket.delay_s, bucket.lost_share = self._chance.choice([0.005, 0.1]), 0.3
        self.write(cluster)
        self._pause(1.5)
        bucket.delay_s, bucket.lost_share = 0.005, 0.0

    def outage(self, cluster: Cluster) -> None:
        """A node is down for longer than repairs wait. Meanwhile, an object may be harmed."""
        machine, down_us = self._chance.choice(cluster.machines), 4 * US_PER_S
        if self._chance.random() < 0.5:
            machine.stop(down_us)
        else:
            machine.kill()
            self.events.after(down_us, machine.start)
        self._pause(3)
        if len(cluster.machines) > 1 and self._chance.random() < 0.5:
            self.damage_object(cluster)
        self._await_restarts()

    def _victim(self, cluster: Cluster) -> str | None:
        self.write(cluster)
        self._pause(1.7)
        used_us, until_us = self.bucket.used_us, self.events.now_us - UNREAD_US
        keys = [each.stored_key for each in (*cluster.segments(), *cluster.tails()) if self._is_intact(each.stored_key)]
        keys = [key for key in keys if MARK.search(self.bucket.objects[key]) and used_us.get(key, 0) <= until_us]
        return self._chance.choice([*keys[-3:], keys[-1]]) if keys else None

    def _harm(self, key: str, marks: set[bytes], content: bytes | None) -> None:
        """A cluster that may rely on the object no longer owes the records that only the object had."""
        self.trace.note("store", f"{key} loses {sorted(marks)}")
        self._harmed[key] = self.events.now_us
        for cluster in self.clusters:
            if key.startswith(cluster.image.store.folder) or key in (each.stored_key for each in cluster.segments()):
                cluster.owed -= marks - cluster.on_disks()
        if content is None:
            del self.bucket.objects[key]
        else:
            self.bucket.objects[key] = content

    def damage_object(self, cluster: Cluster) -> None:
        """Damage one record in an object. The object's other records must survive."""
        if (key := self._victim(cluster)) is not None:
            content = self.bucket.objects[key]
            mark = self._chance.choice(MARK.findall(content))
            self._harm(key, {mark}, content.replace(mark, b"?" * len(mark)))

    def lose_object(self, cluster: Cluster) -> None:
        """Delete an object. Later, the operator accepts the loss by putting an empty object in its place."""
        if (key := self._victim(cluster)) is not None:
            self._harm(key, set(MARK.findall(self.bucket.objects[key])), None)
            self.events.after(2 * US_PER_S, lambda: self.bucket.objects.setdefault(key, b""))

    def lose_small_objects(self, _: Cluster) -> None:
        """Delete all objects but records and snapshots, as a lifecycle rule might. This removes the turns."""
        for key in [key for key in self.bucket.objects if not re.search("/(segments|tails|snapshots)/", key)]:
            segments = [each for cluster in self.clusters for each in cluster.segments() if not each.holders]
            if all(self._is_intact(each.stored_key) for each in segments):
                del self.bucket.objects[key]
        self._await_snapshots()

    def lose_bucket(self, _: Cluster) -> None:
        """Empty the bucket, provided that every segment also has a replica on a node."""
        if self.plot.local_retention_bytes is None and all(
            each.holders for one in self.clusters for each in one.segments()
        ):
            self.bucket.objects.clear()
            self._await_snapshots()

    def clone(self, cluster: Cluster) -> None:
        """A snapshot of a running node's volume is started, at once or after the original has gone on."""
        if len(cluster.machines) > 1 or len(self.clusters) == MAX_CLUSTERS:
            return
        clone = Cluster([], cluster.topic, self._synced(cluster), set(cluster.known), cluster.given)
        disk, original = self._add_machine(clone).disk, cluster.machines[0].disk
        disk.root, disk.unsynced = copy.deepcopy((original.root, original.unsynced))
        disk.lose_power()
        if self._chance.random() < 0.5:
            self.write(cluster)
            self._pause(self._chance.choice([0.0, 0.7]))
        clone.machines[0].start()
        self.run_until(self._not_serving, STARTS)
        self.clusters.append(clone)
        for each in (cluster, clone):
            self.write(each)
        self._pause(2)
        self._await_snapshots()

    def practise(self, cluster: Cluster) -> None:
        """Restore into a new cluster while the original keeps running."""
        if len(self.clusters) < MAX_CLUSTERS:
            self._restore(cluster, is_lost=False)

    def restore(self, cluster: Cluster) -> None:
        """All disks are lost, soon after the last uploads."""
        self._chance.choice([self.write, self.trickle, self.transact] if self.plot.upload_ms else [self.write])(cluster)
        self._pause(self._chance.choice([0.1, 0.7]))
        self._restore(cluster, is_lost=True)

    def restore_in_transaction(self, cluster: Cluster) -> None:
        """All disks are lost as soon as a snapshot has a tail that ends within an abandoned transaction."""

        def is_stored() -> bool:
            tails = list(cluster.tails())
            return (
                bool(tails and tails[-1].transactions) and tails[-1].recorded_at <= cluster.image.store.snapshot_index
            )

        def abandon_until_stored() -> bool:
            if not is_stored():
                self._do(User(self, cluster).transact(outcomes=(None,)))
                self._pause(self.plot.upload_ms / 1000)
                self._await_snapshots()
            return not is_stored()

        self.run_until(abandon_until_stored, IN_TIME)
        self._restore(cluster, is_lost=True)

    def restore_later(self, cluster: Cluster) -> None:
        """All disks are lost after a quiet while. Everything comes back, even if tails or snapshots were refused."""
        self._await_snapshots()
        self.bucket.refused = self._chance.choice(["", "", f"{cluster.image.store.folder}/tails/", "/snapshots/"])
        self.trickle(cluster)
        self._pause(STORED_S + TRANSACTION_MS / 1000)
        if late := [each for each in cluster.machines if each.node.object_store.backlog.age_s]:
            raise Violation(IN_TIME, f"{late} would lose records")
        self._restore(cluster, is_lost=True, owed=set() if self._harmed else cluster.owed)

    def restore_older(self, cluster: Cluster) -> None:
        """Practise with a snapshot whose tails have been replaced since."""
        self.trickle(cluster)
        if len(self.clusters) < MAX_CLUSTERS:
            self._await_snapshots()
            chosen, owed = self._snapshots(cluster)[-1], self._stored(cluster)
            owed &= self._marks_in(decoded_snapshot(self.bucket.objects[chosen])[1])
            self.write(cluster)
            self._pause(self.plot.upload_ms / 1000)
            if chosen in self.bucket.objects:
                given = {"restore": f"{URL}/{chosen}", "restore.ignore": self._folders()}
                self._start(Cluster([], cluster.topic, owed, set(cluster.known), given, given))

    def _stored(self, cluster: Cluster) -> set[bytes]:
        """The records that a restore must bring back. A transaction's marker may be missing."""
        tails = (each for each in cluster.tails() if each.recorded_at <= cluster.image.store.snapshot_index)
        marks = self._marks_in(each.stored_key for each in (*cluster.segments(), *tails))
        return (cluster.owed & marks) - self.transactional

    def _promised(self, cluster: Cluster) -> set[bytes]:
        """The records that a restore must bring back because of their age, whatever the cluster has uploaded."""
        if self._harmed or not self.plot.upload_ms or self.statistics.faults.get("lose bucket"):
            return set()
        until_us = self.events.now_us - PROMISED_S * US_PER_S
        return {mark for mark in cluster.owed if self.acknowledged_us.get(mark, until_us) < until_us}

    def _folders(self) -> str:
        return ",".join(sorted({key.partition("/")[0] for key in self.bucket.objects if "/" in key}))

    def _restore(self, cluster: Cluster, *, is_lost: bool, owed: Iterable[bytes] = ()) -> None:
        """Restore from the bucket's URL. If the node refuses that, name the cluster's newest snapshot."""
        new = Cluster([], cluster.topic, {*owed, *self._stored(cluster), *self._promised(cluster)}, set(cluster.known))
        self.bucket.refused = ""
        # in a folder that was shared, only a snapshot tells which cluster owns an object. A trial restore names one too
        if self.statistics.faults["clone"] or not is_lost:
            self._await_snapshots()
        new.instead = {"restore": f"{URL}/{self._snapshots(cluster)[-1]}", "restore.ignore": self._folders()}
        new.given = {"restore": URL} if is_lost else new.instead
        if is_lost:
            self.clusters.remove(cluster)
            for machine in cluster.machines:
                machine.is_retired = True
                machine.kill("is lost with its disk")
        self._start(new)

    def _start(self, new: Cluster) -> None:
        self._add_machine(new).start()
        self.run_until(self._not_serving, STARTS)
        self.clusters.append(new)
        self.write(new)
        self._await_snapshots()
        self._await_snapshots()  # the second ones are later than the restore


ACTIONS = (
    "write", "new_topic", "stumble", "outage", "damage_object", "damage_object", "lose_object", "lose_small_objects",
    "lose_bucket", "practise", "restore", "restore",
)  # fmt: skip
TAIL_ACTIONS = (
    "trickle", "transact", "transact", "crash", "crash", "wrong_clock", "restore_later", "restore_later",
    "restore_older", "lose_log", "lose_log", "damage_log",
)  # fmt: skip


class StoreMistake(NamedTuple):
    name: str
    plot: Plot
    check: str
    edits: tuple[Edit, ...]


TRUSTS_THE_OBJECT = Edit(
    "broker.repair.repair_needs:RepairNeeds.is_last_replica", "not await self._stored.is_intact(segment)", "False"
)
STORE_MISTAKES = (
    StoreMistake(
        "the last file goes without a look at its object",
        Plot(("damage_object",) * 4, file_delete_delay_ms=3_000),
        KEPT,
        (TRUSTS_THE_OBJECT,),
    ),
    StoreMistake(
        "an outage takes a node off its stored segments",
        Plot(("write", "outage", "outage"), nodes=3, local_retention_bytes=None),
        HEALED,
        (
            Edit(
                "broker.placement.holders:wanted_holders",
                "    count = possible_replicas(image, partition.copies)\n",
                "    count = possible_replicas(image, partition.copies)\n"
                "    if segment.stored_key:\n        return [each for each in staying if each not in given_up]\n",
            ),
        ),
    ),
    StoreMistake(
        "a clone takes another's turn for its own",
        Plot(("clone", "write", "outage", "write", "outage")),
        KEPT,
        (Edit("broker.object_store.turns:Turns.verify", "            if is_own:", "            if True:"),),
    ),
    StoreMistake(
        "a restore forgets the transactions that are open where the tails end",
        Plot(("transact", "restore_in_transaction"), upload_ms=300, segment_entries=1_000),
        COMMITTED,
        (Edit("broker.restore.from_tails:_insert", "transactions=last.transactions)", "transactions=())"),),
    ),
)


def play_plot(plot: Plot, edits: tuple[Edit, ...] = ()) -> tuple[str, str]:
    """Run a plot with these edits. Returns the check that fails and its text, or empty strings."""
    with ExitStack() as stack:
        for edit in edits:
            stack.enter_context(_edited(edit.function, [edit]))
        try:
            StoreWorld(0, plot=plot).run()
        except Violation as violation:
            return violation.check, str(violation)
    return "", ""
