"""Why a segment is sealed, and what follows from each reason."""

from enum import Flag, IntEnum, auto


class Effect(Flag):
    """What a rollover's reason implies."""

    NONE = 0
    ROTATES = auto()
    """In a rotating topic, the next node leads the next segment."""
    REASSIGNS = auto()
    """If a certain leader was requested, it becomes the partition's first assigned node."""
    EVACUATES = auto()
    """Another node leads the next segment, even in a topic that doesn't rotate."""
    RAISES_EPOCH = auto()
    """The leader epoch rises even if the leader stays, because records may be lost."""
    PRODUCERS_WAIT = auto()
    """The segment is full, so more records are probably on their way."""
    CAN_WAIT = auto()
    """The partition takes records until its turn has come."""


class RolloverReason(IntEnum):
    """Why a segment was sealed. The metadata log stores the numbers."""

    ENTRIES = 1
    BYTES = 2
    AGE = 3
    LEADER_LOST = 4
    REPLICA_LOST = 5
    REPLICA_GAINED = 6
    DRAIN = 7
    REBALANCE = 8
    MANUAL = 9
    RECOVERY = 10
    LEAVING = 11
    """The leader is leaving the cluster."""
    REASSIGNED = 12
    """The partition should be on other nodes, or the setting for syncing its writes has changed."""

    @property
    def label(self) -> str:
        """The reason's name in metrics."""
        return self.name.lower()

    def implies(self, effect: Effect) -> bool:
        """Whether a rollover for this reason has the effect."""
        return effect in EFFECTS[self]


EFFECTS = {
    RolloverReason.ENTRIES: Effect.ROTATES | Effect.PRODUCERS_WAIT,
    RolloverReason.BYTES: Effect.ROTATES | Effect.PRODUCERS_WAIT,
    RolloverReason.AGE: Effect.ROTATES | Effect.CAN_WAIT,
    RolloverReason.LEADER_LOST: Effect.RAISES_EPOCH,
    RolloverReason.REPLICA_LOST: Effect.NONE,
    RolloverReason.REPLICA_GAINED: Effect.NONE,
    RolloverReason.DRAIN: Effect.EVACUATES,
    RolloverReason.REBALANCE: Effect.ROTATES | Effect.REASSIGNS,
    RolloverReason.MANUAL: Effect.ROTATES | Effect.REASSIGNS,
    RolloverReason.RECOVERY: Effect.RAISES_EPOCH,
    RolloverReason.LEAVING: Effect.EVACUATES,
    RolloverReason.REASSIGNED: Effect.NONE,
}
EPOCH_RAISING_REASONS = frozenset(reason for reason in RolloverReason if reason.implies(Effect.RAISES_EPOCH))
"""For the number in a command, which may be no reason that this version knows."""
