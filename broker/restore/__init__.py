"""Founds a cluster from the object store. Only ``store check``, and a node with --restore and no data, load this.

``survey`` finds what the store has, and changes nothing. ``founding`` writes that into the data folder,
and ``check`` only reports it.

- ``source`` chooses the snapshot, and ``later_segments`` adds what was stored after it.
- ``patience`` waits out a store that throttles or stumbles.
- ``new_image`` turns the snapshot's image into that of the new cluster, and ``old_defaults`` keeps topic settings.
- ``first_batches`` has what the open segments begin with: aborts, lowered offsets, and groups without members.
"""
