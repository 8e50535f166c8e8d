"""The members of a group: voters and learners, with their addresses."""

from collections.abc import Iterable
from dataclasses import dataclass, replace

from walrusmq.consensus.raft.errors import ChangeRefused
from walrusmq.protocol.codec import codec
from walrusmq.protocol.primitives import Array, Bool, Int32, String, Uint16
from walrusmq.protocol.schema import field, message
from walrusmq.protocol.schema import struct as declared_struct

MAX_MEMBERS = 64
"""The leader has a stream to each member. More than a handful of voters make a group slower, not safer."""


@dataclass(frozen=True, slots=True)
class QuorumMember:
    """A node of the group and the address of its ``internal.listen``."""

    node_id: int
    host: str
    port: int
    is_voter: bool


@declared_struct
class SavedMember:
    """The stored form of a `QuorumMember`."""

    node_id: int = field(Int32, "0+")
    host: str = field(String, "0+")
    port: int = field(Uint16, "0+")
    is_voter: bool = field(Bool, "0+")


@message(api_key=None, kind="data", versions="0", flexible="0+")
class SavedConfiguration:
    """A Configuration, as an entry and a snapshot hold it."""

    members: list[SavedMember] = field(Array(SavedMember), "0+")


@dataclass(frozen=True, slots=True)
class AddLearner:
    """Add a learner: a member that receives the log, but doesn't vote."""

    node_id: int
    host: str
    port: int


@dataclass(frozen=True, slots=True)
class PromoteLearners:
    """Turn learners into voters. Several can be promoted at once only while the group has a single voter."""

    node_ids: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class DemoteVoter:
    """Make a voter a learner."""

    node_id: int


@dataclass(frozen=True, slots=True)
class MoveMember:
    """Change the address of a member."""

    node_id: int
    host: str
    port: int


@dataclass(frozen=True, slots=True)
class RemoveMember:
    """Remove a member from the group."""

    node_id: int


type Change = AddLearner | PromoteLearners | DemoteVoter | MoveMember | RemoveMember


@dataclass(frozen=True, slots=True)
class Configuration:
    """The members by id. A change creates a new configuration that differs in one voter at most (thesis §4.1).

    So any two majorities, before and after the change, have a node in common. A single voter may add several at once:
    it is the only majority before the change, and syncs the change before anybody else sees it.
    """

    members: tuple[QuorumMember, ...] = ()

    @property
    def voters(self) -> frozenset[int]:
        """The members that count towards a majority, in elections and in commits."""
        return frozenset(member.node_id for member in self.members if member.is_voter)

    @property
    def learners(self) -> frozenset[int]:
        """The nodes that get the log and don't vote."""
        return frozenset(member.node_id for member in self.members if not member.is_voter)

    def member(self, node_id: int) -> QuorumMember | None:
        """The member of this id."""
        for member in self.members:
            if member.node_id == node_id:
                return member
        return None

    def with_change(self, change: Change) -> Configuration:
        """The configuration after a change. Raises ChangeRefused if it is impossible or changes nothing."""
        if isinstance(change, PromoteLearners):
            return self._promote_learners(change.node_ids)

        known = self.member(change.node_id)
        match change:
            case AddLearner(node_id, host, port):
                if known is not None:
                    raise ChangeRefused(f"node {node_id} is already a member")
                if len(self.members) >= MAX_MEMBERS:
                    raise ChangeRefused(f"a group has at most {MAX_MEMBERS} members")
                return _of([*self.members, QuorumMember(node_id, host, port, is_voter=False)])
            case _ if known is None:
                raise ChangeRefused(f"node {change.node_id} isn't a member")
            case DemoteVoter(node_id):
                if not known.is_voter:
                    raise ChangeRefused(f"node {node_id} has no vote")
                self._refuse_last_voter(node_id)
                return self._with(replace(known, is_voter=False))
            case MoveMember(_, host, port):
                if (known.host, known.port) == (host, port):
                    raise ChangeRefused(f"node {change.node_id} already has this address")
                return self._with(replace(known, host=host, port=port))
            case RemoveMember(node_id):
                self._refuse_last_voter(node_id)
                return _of(member for member in self.members if member.node_id != node_id)

    def _refuse_last_voter(self, node_id: int) -> None:
        if self.voters == {node_id}:
            raise ChangeRefused(f"node {node_id} is the only voter")

    def _promote_learners(self, node_ids: tuple[int, ...]) -> Configuration:
        assert node_ids, "at least one learner must be promoted"
        for node_id in node_ids:
            known = self.member(node_id)
            if known is None:
                raise ChangeRefused(f"node {node_id} isn't a member")
            if known.is_voter:
                raise ChangeRefused(f"node {node_id} is already a voter")

        if len(node_ids) > 1 and len(self.voters) > 1:
            raise ChangeRefused("only one learner at a time can become a voter if there are several voters")
        return _of(replace(member, is_voter=member.is_voter or member.node_id in node_ids) for member in self.members)

    def _with(self, changed: QuorumMember) -> Configuration:
        return _of(changed if member.node_id == changed.node_id else member for member in self.members)


def _of(members: Iterable[QuorumMember]) -> Configuration:
    return Configuration(tuple(sorted(members, key=lambda member: member.node_id)))


def encode_configuration(configuration: Configuration) -> bytes:
    """The payload of a configuration's entry."""
    members = [
        SavedMember(node_id=member.node_id, host=member.host, port=member.port, is_voter=member.is_voter)
        for member in configuration.members
    ]
    return codec(SavedConfiguration, 0).encode(SavedConfiguration(members=members))


def decode_configuration(payload: bytes) -> Configuration:
    """Read what `encode_configuration` wrote. Raises MalformedMessage."""
    saved, _ = codec(SavedConfiguration, 0).decode(payload)
    return _of(QuorumMember(member.node_id, member.host, member.port, member.is_voter) for member in saved.members)
