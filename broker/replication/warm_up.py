"""Compiles the encoders and decoders of a failover's messages at startup.

A codec is normally compiled on first use. During a failover, that would delay each step while producers wait.
"""

from walrusmq.broker.metadata.command_encoding import COMMAND_TYPES
from walrusmq.broker.metadata.commands import CommandBatch, DropFollowers, EndSession, RolloverSegment
from walrusmq.protocol.codec import codec
from walrusmq.protocol.messages.internal.close_segments import CloseSegmentsRequest, CloseSegmentsResponse
from walrusmq.protocol.messages.internal.probe_node import ProbeNodeRequest, ProbeNodeResponse
from walrusmq.runtime.timing.time_slicer import Steps

MESSAGES = (ProbeNodeRequest, ProbeNodeResponse, CloseSegmentsRequest, CloseSegmentsResponse)
"""The messages that nodes exchange in a failover. Each has only version 0."""
COMMANDS = (EndSession, DropFollowers, RolloverSegment, CommandBatch)


def compile_codecs() -> Steps[None]:
    """Each step compiles one function, in a few milliseconds."""
    versions: dict[type, int] = dict.fromkeys(MESSAGES, 0)
    versions |= {kind.command: len(kind.levels) - 1 for kind in COMMAND_TYPES if kind.command in COMMANDS}

    for message, version in versions.items():
        yield
        _ = codec(message, version).decode
        yield
        _ = codec(message, version).encode_parts
