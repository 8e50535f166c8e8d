"""Reads the cluster's metadata from the files of a metadata log that isn't running."""

import contextlib

from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.consensus.entry import KIND_COMMAND, KIND_CONFIGURATION
from walrusmq.consensus.group_storage import Recovered
from walrusmq.consensus.raft.configuration import Configuration, decode_configuration
from walrusmq.protocol.errors import KafkaError


def stored_image(recovered: Recovered, *, has_zero_epochs: bool) -> ClusterImage:
    """Apply all entries to the snapshot, whether or not they were committed."""
    image = ClusterImage()
    image.has_zero_epochs = has_zero_epochs
    if recovered.snapshot.last_index:
        image.load(recovered.snapshot.data)
    for entry in recovered.entries:
        if entry.kind == KIND_COMMAND:
            with contextlib.suppress(KafkaError):  # it was also refused when first applied
                image.apply_entry(entry.index, entry.term, entry.payload)
    return image


def stored_members(recovered: Recovered) -> Configuration:
    """The members after the last entry."""
    changes = (entry.payload for entry in reversed(recovered.entries) if entry.kind == KIND_CONFIGURATION)
    last = next(changes, recovered.snapshot.configuration)
    return decode_configuration(last) if last else Configuration()
