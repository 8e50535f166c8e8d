"""Reads the cluster's metadata from the files of a metadata log that isn't running, for recovery."""

from __future__ import annotations

import contextlib

from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.consensus.entry import KIND_COMMAND
from walrusmq.consensus.group_storage import Recovered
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
