"""Mistakes that are planted in the broker's own code, each with the scenario and the check that must catch it."""

import inspect
import textwrap
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pkgutil import resolve_name
from typing import NamedTuple

from simulation.brokers import (
    bit_rot,
    careless,
    checks,
    crowd,
    full_disks,
    pauses,
    questions,
    racks,
    registry,
    rollbacks,
    sick_disks,
    slow_disks,
    transactions,
)
from simulation.brokers.scenarios import (
    disks,
    drops,
    failovers,
    flipped_bits,
    freezes,
    leases,
    lost_markers,
    nearby,
    one_replica,
    repairs,
    rotations,
    schemas,
    slowness,
)
from simulation.brokers.scene import SCRIPT, Scene, Script
from simulation.brokers.world import WRITABLE
from simulation.violations import Violation


class Edit(NamedTuple):
    """Replaces a piece of a function's source."""

    function: str
    old: str
    new: str


class Mistake(NamedTuple):
    name: str
    script: Script
    check: str
    edits: tuple[Edit, ...]


@contextmanager
def _edited(name: str, edits: list[Edit]) -> Iterator[None]:
    function = resolve_name(f"walrusmq.{name}")
    function = getattr(function, "fget", function)
    source, code = inspect.getsource(function), function.__code__
    for edit in edits:
        assert source.count(edit.old) == 1, f"{name} has changed: plant the mistake in place of {edit.old!r} anew"
        source = source.replace(edit.old, edit.new)
    compiled = compile(textwrap.dedent(source), f"<{name} with a mistake>", "exec")
    while compiled.co_name != code.co_name:  # a generic function lies within the scope of its type parameters
        compiled = [each for each in compiled.co_consts if inspect.iscode(each)][-1]
    function.__code__ = compiled
    try:
        yield
    finally:
        function.__code__ = code


@contextmanager
def planted(edits: tuple[Edit, ...]) -> Iterator[None]:
    """Apply these edits to the broker's functions for the duration of the block."""
    with ExitStack() as stack:
        for name in {edit.function for edit in edits}:
            stack.enter_context(_edited(name, [edit for edit in edits if edit.function == name]))
        yield


def play(
    script: Script, edits: tuple[Edit, ...] = (), show: Callable[[str], None] | None = None, seed: int = 0
) -> tuple[str, str]:
    """Run a scenario with these edits. Returns the check that fails and its text, or empty strings."""
    with planted(edits):
        try:
            Scene(script, seed, show).run()
        except Violation as violation:
            return violation.check, str(violation)
    return "", ""


CLOSE_HANDLER = "broker.replication.close_requests:CloseHandler"
FAILOVER = "broker.replication.failover:Failover"
FOLLOWERS = "broker.replication.followers:Followers"
IMAGE = "broker.metadata.image_state:ImageState"

IGNORES_RESTARTS = Edit(
    "broker.metadata.command_checks:check_confirmed",
    "not image.is_current(confirmation.node_id, confirmation.incarnation)",
    "False",
)
ANY_MEMBER_CLOSES = Edit(
    "broker.replication.failover_end:closers",
    "(members.witnesses, members.trusted, members.intact, members.registered)",
    "[members.registered]",
)
ONE_DISKS_WORD = Edit(
    "broker.replication.failover_end:members_of", "image.current_members(partition)", "image.trusted_members(partition)"
)

OPEN_SEGMENTS = (
    Mistake(
        "a member answers before it applies the fence",
        failovers.a_witness_lags_behind_the_fence,
        checks.KEEPS_OFFSET,
        (
            Edit(f"{CLOSE_HANDLER}.answer_in_time", "image.applied_index >= request.applied_index", "True"),
            Edit(f"{CLOSE_HANDLER}.stopped_replica", "self._image.is_fenced(partition)", "True"),
            Edit(
                f"{CLOSE_HANDLER}.stopped_replica",
                "follower.stop()",
                "follower.is_stopped = self._image.is_fenced(partition)",
            ),
            ANY_MEMBER_CLOSES,
        ),
    ),
    Mistake(
        "a restart forgets the fence",
        failovers.the_followers_restart_before_the_seal_arrives,
        checks.KEEPS_OFFSET,
        (
            Edit(
                f"{FOLLOWERS}._follows",
                "return is_member and",
                "return me not in self._image.current_members(partition) or",
            ),
            Edit(
                f"{FAILOVER}._start_closing", "me in partition.open.members", "me in image.current_members(partition)"
            ),
            IGNORES_RESTARTS,
        ),
    ),
    Mistake(
        "a fenced member acknowledges filled bytes",
        failovers.two_closers_choose_different_ends,
        checks.KEEPS_OFFSET,
        (
            Edit(
                f"{FOLLOWERS}._store_frame",
                "if follower is None:",
                "known = self._store.followed.get((chunk.topic_id, chunk.partition))\n"
                "            if known and known.log.position >= chunk.position + len(chunk.batches):\n"
                "                continue\n"
                "            if follower is None:",
            ),
        ),
    ),
    Mistake(
        "a wiped member is a witness",
        failovers.only_a_wiped_member_is_up,
        checks.KEEPS_OFFSET,
        (Edit("broker.metadata.appliers:_losses", "kind <= loss", "kind <= loss < Loss.ANY"), ONE_DISKS_WORD),
    ),
    Mistake(
        "a member that lost unsynced bytes is a witness",
        failovers.only_a_member_that_lost_power_is_up,
        checks.KEEPS_OFFSET,
        (Edit(f"{IMAGE}.trusted_members", "Loss.UNSYNCED", "Loss.ANY"), ONE_DISKS_WORD),
    ),
    Mistake(
        "a restarted leader goes on",
        failovers.the_leader_reboots_before_it_is_missed,
        checks.KEEPS_OFFSET,
        (
            Edit(
                f"{IMAGE}.is_fenced",
                "is_current(partition.open.leader, partition.member_incarnations[0])",
                "is_live(partition.open.leader)",
            ),
        ),
    ),
    Mistake(
        "the high watermark ignores a lost follower",
        failovers.only_a_follower_that_was_lost_is_up,
        checks.KEEPS_OFFSET,
        (
            Edit(
                "broker.replication.stream:ReplicatedSegment.lose",
                "self.lost.add(node_id)",
                "self.lost.add(node_id); del self._acknowledged[node_id]; "
                "self.copied = min(self._acknowledged.values(), default=self.copied); "
                "self.partition.raise_high_watermark()",
            ),
        ),
    ),
    Mistake(
        "a seal has too few holders",
        failovers.the_leader_and_a_follower_die,
        checks.ENOUGH_REPLICAS,
        (Edit("broker.replication.seals:Seals.record", "min(needed, len(old.members))", "1"),),
    ),
    Mistake(
        "holders don't sync",
        failovers.the_leader_and_a_follower_die,
        checks.HOLDERS,
        (Edit(f"{CLOSE_HANDLER}.answer", "await follower.finish(question.size_bytes)", "pass"),),
    ),
    Mistake(
        "a seal ignores a holder's restart",
        failovers.a_holder_is_wiped_before_the_seal_arrives,
        checks.HOLDERS,
        (IGNORES_RESTARTS,),
    ),
    Mistake(
        "nothing is closed without a witness",
        failovers.all_members_lose_power,
        WRITABLE,
        (
            Edit(
                "broker.replication.failover_end:is_enough",
                "all(node_id in answered for node_id in members.registered)",
                "False",
            ),
        ),
    ),
    Mistake(
        "answers outlive another member's restart",
        failovers.the_last_replica_moves_between_two_answers,
        checks.KEEPS_OFFSET,
        (
            Edit(f"{FAILOVER}._describe", "sizes: dict[int, int] = {}", "sizes = vars(self).setdefault('sizes', {})"),
            Edit(
                f"{FAILOVER}._describe",
                "sizes[node_id] = answer.size_bytes",
                "sizes.setdefault(node_id, answer.size_bytes)",
            ),
        ),
    ),
    Mistake(
        "a failover begins anew whenever a disk is late",
        failovers.a_node_fails_in_a_crowd,
        crowd.STEADY,
        (
            Edit("broker.replication.close_requests:CloseRequests._send", "if response.has_advanced:", "if False:"),
            Edit(f"{CLOSE_HANDLER}._begin", "(segment, closer, work)", "object()"),
            Edit("segments.follower.offers:Offers.accept", "if snapshot and latest", "if False and latest"),
            Edit("broker.partitions.rollovers:Rollovers.__init__", "CLOSES_AT_ONCE", "10_000"),
        ),
    ),
)

SEALED_SEGMENTS = (
    Mistake(
        "compaction keeps the old holders",
        repairs.a_segment_is_compacted,
        checks.HOLDERS,
        (
            Edit(
                "broker.repair.holder_changes:HolderChanges.ask",
                "size_bytes=segment.size_bytes",
                "size_bytes=0 if new else segment.size_bytes",
            ),
        ),
    ),
    Mistake(
        "a proposal isn't tied to the version",
        repairs.a_repair_arrives_after_another_change,
        checks.HOLDERS,
        (
            Edit(
                "broker.metadata.segment_appliers:_set_holders",
                "partition.sealed[place].version != command.version",
                "False",
            ),
        ),
    ),
    Mistake(
        "a proposal outlives a restart", repairs.a_repair_arrives_after_a_restart, checks.HOLDERS, (IGNORES_RESTARTS,)
    ),
    Mistake(
        "a new copy isn't kept for its proposal",
        repairs.a_repair_arrives_after_an_inventory,
        checks.HOLDERS,
        (Edit("broker.repair.kept_logs:KeptLogs.forget_outdated", "pin.current == current.segment", "False"),),
    ),
    Mistake(
        "a node removes files before it has caught up",
        repairs.a_new_holder_restarts_with_an_old_image,
        checks.HOLDERS,
        (
            Edit(
                "broker.assembly.startup:Startup.register",
                "await self._cluster.register(",
                "self._partitions.repair().inventory.catch_up(); await self._cluster.register(",
            ),
        ),
    ),
)

ONE_REPLICA = (
    Mistake(
        "records counted before writes stop",
        one_replica.segments_travel,
        checks.KEEPS_OFFSET,
        (
            Edit(
                "broker.partitions.rollovers:Rollovers._roll",
                "sealed = await seal(partition)",
                "sealed = await seal(partition); partition.state = partition.state.OPEN; "
                "self._appends.resume(partition)",
            ),
        ),
    ),
    Mistake(
        "lease that never expires",
        one_replica.the_leader_is_cut_off,
        checks.LEASE,
        (Edit("segments.lease:Lease.is_valid", "self.now_s() < self.valid_until_s", "True"),),
    ),
    Mistake(
        "old leader not fenced",
        one_replica.segments_travel,
        checks.ONE_LEADER,
        (
            Edit(
                "broker.partitions.led_partitions:LedPartitions._rolled_over",
                "self._hand_over(partition)",
                "partition.state = partition.state.OPEN; self.appends.resume(partition)",
            ),
        ),
    ),
    Mistake(
        "hand-over out of order",
        one_replica.segments_travel,
        checks.READ_ONCE,
        (Edit("broker.forwarding.batch_forwarder:BatchForwarder.begin", "in waiting:", "in reversed(waiting):"),),
    ),
    Mistake(
        "epoch not incremented",
        one_replica.segments_travel,
        checks.EPOCHS,
        (
            Edit(
                "broker.metadata.image_parts:PartitionImage._next_epoch",
                "max(old.leader_epoch + 1, old.id, epoch_floor)",
                "old.leader_epoch",
            ),
        ),
    ),
    Mistake(
        "producer state left behind",
        one_replica.a_producer_retries_after_a_rollover,
        checks.READ_ONCE,
        (
            Edit(
                "broker.partitions.rollovers:Rollovers._next_leader",
                "partition.producers.snapshot(partition.resources.clock.now_ms())",
                "[]",
            ),
        ),
    ),
)

OVERDUE = "broker.transactions.overdue:HangingTransactions"
TRANSACTIONS = tuple(
    Mistake(name, one_replica.nodes_die_as_a_commit_begins, check, (edit,))
    for name, check, edit in (
        (
            "a marker is given up after an error",
            transactions.ATOMIC,
            Edit(
                "broker.transactions.markers:Markers._pause",
                "sending.failed.add(key)",
                "return self._settle(sending, key, None)",
            ),
        ),
        (
            "a leader aborts while a coordinator is down",
            transactions.ATOMIC,
            Edit(
                f"{OVERDUE}._ask_all",
                "if missing and not all(claims):",
                "if False:",
            ),
        ),
        (
            "a rollover forgets open transactions",
            transactions.ATOMIC,
            Edit("segments.log.transactions:Transactions.still_open", "tuple(self.open.values())", "()"),
        ),
    )
)

SICK_DISKS = (
    Mistake(
        "a node with a sick disk carries on",
        disks.the_controllers_disk_hangs,
        sick_disks.GOES_ON,
        (Edit("runtime.disk.disk_health:DiskHealth._set", "if fault != self.fault:", "if False:"),),
    ),
    Mistake(
        "a node steps aside without a healthy majority",
        disks.all_disks_hang_together,
        sick_disks.STAYS,
        (
            Edit(
                "broker.cluster.controller:Controller.heartbeat",
                "bool(self.disk_failures.prove_healthy_majority())",
                "True",
            ),
        ),
    ),
)

ALL_AT_ONCE = (
    Mistake(
        "a pause counts as the others' silence",
        freezes.all_machines_pause_together,
        pauses.NO_SILENCE,
        (Edit("runtime.timing.awake_clock:AwakeClock.start", "= MAX_STEP_S", "= inf"),),
    ),
    Mistake(
        "a vote doesn't draw on the reserve",
        disks.all_disks_fill_up_together,
        full_disks.FREED,
        (Edit("consensus.group_storage:GroupStorage.persist", "self._files, hard", "self.reserve._files, hard"),),
    ),
    Mistake(
        "a returning node doesn't compare its history",
        disks.a_rolled_back_disk_wins_the_same_term_again,
        rollbacks.NOTICED,
        (Edit("consensus.history_guard:HistoryGuard.admits", "not message.history", "True"),),
    ),
)

ROTATIONS = tuple(
    Mistake(name, rotations.careless_clients_meet_rotations, careless.NO_ERROR, (edit,))
    for name, edit in (
        (
            "a former leader refuses",
            Edit("broker.partitions.moves:Moves.has_led", "index in self._led.get(topic_id, ())", "False"),
        ),
        (
            "a rotation fences an old epoch",
            Edit("broker.partitions.moves:Moves.is_intact_since", "leader_epoch >= since", "False"),
        ),
    )
)

DAMAGE = (
    Mistake(
        "reads aren't verified",
        flipped_bits.a_sector_of_the_leaders_log_is_zeroed,
        bit_rot.INTACT,
        (Edit("segments.log.verification:ReadVerifier.verify_region", "size = 0", "return region"),),
    ),
    Mistake(
        "a batch's epoch isn't verified",
        flipped_bits.an_epoch_flips_in_the_leaders_log,
        bit_rot.INTACT,
        (Edit("segments.log.scanner:scan_log", "header.partition_leader_epoch != epoch", "False"),),
    ),
    Mistake(
        "a batch's offset isn't verified",
        flipped_bits.an_offset_flips_into_a_gap_of_a_compacted_log,
        checks.KEEPS_OFFSET,
        (Edit("segments.log.scanner:_check_offset", "not is_right", "False"),),
    ),
    Mistake(
        "a compacted log has no list of its gaps",
        flipped_bits.an_offset_flips_into_a_gap_of_a_compacted_log,
        checks.KEEPS_OFFSET,
        (Edit("segments.log.gaps:decode_gaps", "payload is None", "True"),),
    ),
    Mistake(
        "one restarted member's answer is enough",
        failovers.a_member_comes_back_with_an_older_log,
        checks.KEEPS_OFFSET,
        (ONE_DISKS_WORD,),
    ),
    Mistake(
        "damage after a crash costs only its partition",
        failovers.a_crash_damages_one_log_and_shortens_another,
        checks.KEEPS_OFFSET,
        (Edit("segments.follower.follower_logs:FollowerLogs._report", "self._scanned.get(key) != segment_id", "True"),),
    ),
    Mistake(
        "a damaged replica stays trusted after a clean stop",
        failovers.a_log_is_shortened_after_a_clean_stop,
        checks.KEEPS_OFFSET,
        (Edit("broker.metadata.appliers:_distrust", "member == node_id", "False"),),
    ),
    Mistake(
        "a bad frame is the end of the journal",
        one_replica.the_journal_rots_in_a_power_loss,
        checks.NOT_REUSED,
        (
            Edit(
                "segments.log.journal_files:_scan",
                "frames.append(entries)",
                "if at > end: break\n        frames.append(entries)",
            ),
        ),
    ),
)

REGISTRY = (
    Mistake(
        "the highest id isn't stored by itself",
        schemas.the_highest_id_is_deleted_and_compacted_away,
        registry.ONE_SCHEMA,
        (Edit("broker.registry.shard:RegistryShard.removal_of", "counters + ", ""),),
    ),
    Mistake(
        "an id is answered before it is stored",
        schemas.the_registrys_leader_is_cut_off_and_loses_power,
        registry.KEPT,
        (Edit("broker.registry.coordinator:Registry._store", "await self._has_settled.wait()", "return"),),
    ),
)

SLOW_DISKS = (
    Mistake(
        "an election doesn't wait for its votes",
        slowness.the_controller_is_killed_on_slow_disks,
        slow_disks.NEVER_STUCK,
        (Edit("consensus.raft.node:RaftNode._is_storing_vote", "return self", "return False and self"),),
    ),
    Mistake(
        "timeouts ignore slow disks",
        slowness.segments_roll_over_on_slow_disks,
        slow_disks.NOBODY_DROPPED,
        (Edit("runtime.disk.disk_health:DiskHealth.scaled_timeout_s", "steps * SYNCS_IN_A_ROW", "0"),),
    ),
)

WATERMARK_OF = "broker.replication.watermarks:_watermark_of"
FOLLOWED = "segments.follower.consumer_reads:FollowedPartition"
FOLLOWER_READS = (
    Mistake(
        "a follower shows its whole log",
        nearby.transactions_are_aborted_while_another_follower_lags,
        racks.ACKNOWLEDGED,
        (
            Edit(
                f"{FOLLOWED}.use_replica",
                "is_damaged = ",
                "self.high_watermark, self.high_position = self.log.end_offset, self.log.position; is_damaged = ",
            ),
        ),
    ),
    Mistake(
        "a follower shows open transactions",
        nearby.transactions_are_aborted_while_another_follower_lags,
        transactions.ATOMIC,
        (Edit(WATERMARK_OF, "partition.last_stable_offset", "partition.high_watermark"),),
    ),
    Mistake(
        "a follower that was left behind keeps its readers",
        nearby.the_readers_follower_is_cut_off_from_all_nodes,
        racks.NO_STARVING,
        (
            Edit(f"{FOLLOWED}.doubt", "not self.is_doubted", "False"),
            Edit(
                "broker.replication.followed_partitions:FollowedPartitions._may_serve",
                "self._store.resources.lease.is_valid",
                "True",
            ),
        ),
    ),
    Mistake(
        "referrals never pause",
        nearby.the_readers_follower_cannot_ask_the_leader,
        racks.NO_BOUNCING,
        (Edit("broker.handlers.records.referral_backoff:Referrals.admit", "now_s < last.paused_until_s", "False"),),
    ),
)

ANSWERS = (
    Mistake(
        "a former coordinator forwards nothing",
        rotations.admin_clients_meet_moves,
        questions.ANSWERS,
        (Edit("broker.forwarding.admin_forwarder:_Question._may_forward", '"is_direct", False', '"is_direct", True'),),
    ),
    Mistake(
        "a listing names a shard that it has skipped",
        rotations.admin_clients_meet_moves,
        questions.WHOLE,
        (
            Edit(
                "broker.coordination.listing:ShardListing.__aiter__",
                "if shard.index in unsettled:",
                "if shard.index in unsettled and self._note_listed(shard):",
            ),
        ),
    ),
)

DROPPER = "broker.replication.drops:Drops"
DROPS = (
    Mistake(
        "a drop counts before it is applied",
        drops.only_a_follower_whose_drop_is_late_is_up,
        checks.KEEPS_OFFSET,
        (Edit(f"{DROPPER}._plan", "absent |= segment.lost", "absent |= segment.lost; [*map(segment.drop, absent)]"),),
    ),
    Mistake(
        "a drop leaves too few members",
        drops.two_drops_of_different_followers_arrive,
        checks.ENOUGH_REPLICAS,
        (Edit(f"{IMAGE}.can_drop", "max(2, min_members)", "1"),),
    ),
    Mistake(
        "a drop changes a fenced segment",
        drops.a_drop_arrives_after_the_fence,
        SCRIPT,
        (Edit(f"{IMAGE}.can_drop", "self.is_fenced(partition)", "False"),),
    ),
    Mistake(
        "a dropped follower is a witness",
        drops.only_a_dropped_follower_is_up,
        checks.KEEPS_OFFSET,
        (Edit("broker.metadata.segment_appliers:_take_out", "node_id not in followers", "True"),),
    ),
    Mistake(
        "a failover that lacks records trusts the next marker",
        lost_markers.a_dropped_followers_replica_ends_before_an_abort_marker,
        transactions.ATOMIC,
        (Edit("broker.replication.failover:Failover._close", "if has_doubts", "if False"),),
    ),
    Mistake(
        "a transaction in doubt is aborted during its commit",
        lost_markers.all_replicas_lose_their_segment_during_a_commit,
        transactions.WHOLE,
        (Edit(f"{OVERDUE}._end_doubt", "_accept_commit(found)", "await self._write_marker(found, claim)"),),
    ),
    Mistake(
        "any commit ends a transaction in doubt",
        lost_markers.all_replicas_lose_an_abort_marker_during_the_next_commit,
        transactions.ATOMIC,
        (Edit("broker.transactions.overdue:_error_for", "return _OtherEpoch", "return _Committing"),),
    ),
    Mistake(
        "one restored replica vouches for all",
        lost_markers.one_replica_is_restored_without_an_abort_marker_that_the_others_lose,
        transactions.ATOMIC,
        (Edit("broker.replication.failover:Failover._close", ">= {*members.all, end.node_id}", "!= set()"),),
    ),
    Mistake(
        "a snapshot hides a drop from the leader",
        drops.the_leader_learns_of_a_drop_from_a_snapshot,
        SCRIPT,
        (Edit(f"{DROPPER}.catch_up", "in self._led", "in ()"),),
    ),
)

LEASES = (
    Mistake(
        "a refusal isn't passed on to the next batch",
        leases.the_lease_of_a_former_leader_lapses_between_two_batches,
        checks.READ_ONCE,
        (Edit("broker.server.refused_batches:error_behind", "return refusal.code", "return None"),),
    ),
)

MISTAKES = OPEN_SEGMENTS + DAMAGE + SEALED_SEGMENTS + ONE_REPLICA + TRANSACTIONS + SICK_DISKS + ROTATIONS + REGISTRY
MISTAKES += SLOW_DISKS + FOLLOWER_READS + ANSWERS
MISTAKES += ALL_AT_ONCE + DROPS + LEASES
