"""The numbers and versions of the ``commands``, and their bytes.

On disk and between nodes a command is: type (int16), version (int16), then the fields of that version.
"""

import struct
from collections import Counter
from typing import Any, NamedTuple

from walrusmq.broker.metadata.acls import ChangeAcls
from walrusmq.broker.metadata.commands import (
    FEATURE_LEVEL,
    FIRST_FEATURE_LEVEL,
    AllocateProducerIds,
    AssignPartition,
    Command,
    CommandBatch,
    CompactSegment,
    CreatePartitions,
    CreateTopic,
    DeleteTopic,
    DropFollowers,
    EndSession,
    ForgetTails,
    HideTopic,
    MarkAutomatic,
    MarkBalanced,
    MarkCleaned,
    MarkLeaving,
    MarkStopping,
    MarkUploaded,
    MoveLogStart,
    MoveSegment,
    RaiseFloors,
    RecordSnapshot,
    RecordTails,
    RegisterNode,
    RemoveNode,
    RestoreTopic,
    RolloverSegment,
    SetConfigs,
    SetFeatureLevel,
    SetHolders,
    UnregisterNode,
)
from walrusmq.broker.metadata.profiles import SetProfile
from walrusmq.broker.metadata.quotas import SetQuotas
from walrusmq.broker.metadata.store_claim import BeginTurn, ClaimStore, MissFolder
from walrusmq.broker.metadata.users import DeleteCredential, SetCredentials
from walrusmq.protocol.codec import codec
from walrusmq.protocol.errors import ErrorCode, KafkaError, MalformedMessage, UnsupportedVersion
from walrusmq.protocol.layout import build, layout, parse
from walrusmq.runtime.timing.time_slicer import Steps, run_to_end

LONG_COMMAND_BYTES = 1 << 12
"""Decoding a command of this size takes about a millisecond."""
MANY_PARTITIONS = 1000
"""Encoding this many partitions takes about a millisecond."""
START_COMMANDS = (RegisterNode, SetFeatureLevel, SetProfile)
MAX_INTERPRETED_USES = 6
"""A start needs these commands only a few times. Interpreting their layouts is then quicker than compiling codecs."""

_uses: Counter[type] = Counter()
_PREFIX = struct.Struct(">hh")


class UnreadableCommand(KafkaError):
    """The bytes aren't a valid command at the cluster's feature level, so every node rejects them."""

    code = ErrorCode.INVALID_REQUEST


class CommandType(NamedTuple):
    """A command's number, and the feature level that each of its versions needs."""

    number: int
    command: Any
    levels: tuple[int, ...]
    """The level of each version, starting with version 0. Levels never decrease."""


COMMAND_TYPES = (
    CommandType(1, RegisterNode, (1,)),
    CommandType(2, UnregisterNode, (1,)),
    CommandType(3, CreateTopic, (1, 2, 3, 7)),
    CommandType(4, DeleteTopic, (1, 12)),
    CommandType(5, CreatePartitions, (1, 2, 3, 7)),
    CommandType(6, RolloverSegment, (1, 2, 3, 4)),
    CommandType(7, MoveLogStart, (1, 6, 12)),
    CommandType(8, SetConfigs, (1, 12)),
    CommandType(9, AllocateProducerIds, (1,)),
    CommandType(10, SetFeatureLevel, (1,)),
    CommandType(11, CompactSegment, (1, 4)),
    CommandType(12, EndSession, (1,)),
    CommandType(13, MoveSegment, (1,)),
    CommandType(14, RaiseFloors, (2, 5)),
    CommandType(15, SetHolders, (3, 4, 6)),
    CommandType(16, AssignPartition, (3,)),
    CommandType(17, MarkLeaving, (3,)),
    CommandType(18, CommandBatch, (3,)),
    CommandType(19, RemoveNode, (3,)),
    CommandType(20, SetCredentials, (4,)),
    CommandType(21, DeleteCredential, (4,)),
    CommandType(22, ChangeAcls, (4,)),
    CommandType(23, SetQuotas, (4,)),
    CommandType(30, ClaimStore, (4,)),
    CommandType(31, BeginTurn, (5,)),
    CommandType(32, MissFolder, (5,)),
    CommandType(33, RecordTails, (6,)),
    CommandType(34, ForgetTails, (6,)),
    CommandType(35, RecordSnapshot, (6,)),
    CommandType(36, MarkCleaned, (6,)),
    CommandType(40, MarkAutomatic, (7,)),
    CommandType(41, MarkBalanced, (8,)),
    CommandType(50, SetProfile, (9,)),
    CommandType(60, DropFollowers, (9,)),
    CommandType(61, MarkStopping, (9,)),
    CommandType(70, MarkUploaded, (10,)),
    CommandType(80, HideTopic, (12,)),
    CommandType(81, RestoreTopic, (12,)),
)
"""A command's number is never reused."""


_BY_NUMBER = {kind.number: kind for kind in COMMAND_TYPES}
_BY_CLASS = {kind.command: kind for kind in COMMAND_TYPES}


def encode_command(command: Command, feature_level: int = FIRST_FEATURE_LEVEL) -> bytes:
    """Write a command in its newest version that the feature level allows.

    Raises UnsupportedVersion if there is none, UnencodableMessage for values that its fields can't hold.
    """
    return run_to_end(encode_command_in_steps(command, feature_level))


def encode_command_in_steps(command: Command, feature_level: int) -> Steps[bytes]:
    """Like `encode_command`. Only a command that creates many partitions takes more than one step."""
    kind = _BY_CLASS[type(command)]
    allowed_versions = [level for level in kind.levels if level <= feature_level]
    version = len(allowed_versions) - 1
    if version < 0:
        raise UnsupportedVersion(
            f"{kind.command.__name__} needs feature level {kind.levels[0]}, and the cluster is at {feature_level}"
        )

    parts = [_PREFIX.pack(kind.number, version)]
    if isinstance(command, CreateTopic | CreatePartitions) and len(command.partitions) > MANY_PARTITIONS:
        yield from codec(kind.command, version).encode_in_steps(command, parts)
    elif _count_rare_use(kind.command):
        parts.append(build(layout(kind.command, version), command))
    else:
        codec(kind.command, version).encode_parts(command, parts)
    return b"".join(parts)


def _count_rare_use(command_class: type) -> bool:
    """Count one of the first uses of a start command. Returns False for any other use."""
    if command_class not in START_COMMANDS or _uses[command_class] >= MAX_INTERPRETED_USES:
        return False

    _uses[command_class] += 1
    return True


def command_class(payload: bytes) -> type | None:
    """Which command this is, without decoding it. None if its number is unknown."""
    kind = _BY_NUMBER.get(int.from_bytes(payload[:2]))
    return None if kind is None else kind.command


def is_long(payload: bytes) -> bool:
    """Whether reading and applying the command may take more than about a millisecond."""
    return len(payload) >= LONG_COMMAND_BYTES or int.from_bytes(payload[:2]) == _BY_CLASS[RemoveNode].number


def decode_command(payload: bytes, feature_level: int = FEATURE_LEVEL) -> Command:
    """Read a command. Raises UnreadableCommand for one that isn't known at this feature level."""
    return run_to_end(decode_command_in_steps(payload, feature_level))


def decode_command_in_steps(payload: bytes, feature_level: int = FEATURE_LEVEL) -> Steps[Command]:
    """Read a command that may be long: one can create 10,000 partitions."""
    if len(payload) < _PREFIX.size:
        raise UnreadableCommand(f"a metadata command has at least {_PREFIX.size} bytes, not {len(payload)}")

    number, version = _PREFIX.unpack_from(payload)
    kind = _BY_NUMBER.get(number)
    if kind is None:
        raise UnreadableCommand(f"there is no metadata command of type {number} at feature level {feature_level}")
    name = kind.command.__name__
    if not 0 <= version < len(kind.levels) or kind.levels[version] > feature_level:
        raise UnreadableCommand(f"there is no {name} of version {version} at feature level {feature_level}")

    try:
        if len(payload) >= LONG_COMMAND_BYTES:
            command, end = yield from codec(kind.command, version).decode_in_steps(payload, _PREFIX.size)
        elif _count_rare_use(kind.command):
            command, end = parse(layout(kind.command, version), payload[_PREFIX.size :])
            end += _PREFIX.size
        else:
            command, end = codec(kind.command, version).decode(payload, _PREFIX.size)
    except MalformedMessage as error:
        raise UnreadableCommand(f"a {name} command is malformed: {error}") from error
    if end != len(payload):
        raise UnreadableCommand(f"a {name} command has {len(payload) - end} bytes too many")
    decoded: Command = command
    return decoded
