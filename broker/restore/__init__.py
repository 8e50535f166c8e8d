"""Restores a cluster from the object store. Only ``store check``, ``backup`` and an empty node load this.

``survey`` finds what the store has, and changes nothing. ``founding`` writes that into the data folder,
and ``check`` only reports it. ``backup`` copies it to a second store.

- ``source`` chooses the metadata snapshot, and ``later_segments`` adds the segments that were uploaded after it.
  ``from_tails`` adds the uploaded pieces of the segments that have no object.
- ``retrying_bucket`` retries requests while the store throttles or fails.
- ``new_image`` adapts the snapshot's metadata to the new cluster, and ``cluster_values`` preserves its settings.
  ``used_offsets`` skips the offsets that lost records may have had.
- ``first_batches`` builds the records that abort open transactions, lower committed offsets, and empty the groups.
"""
