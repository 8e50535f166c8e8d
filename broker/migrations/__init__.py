"""All that exists only to open the data of earlier releases. The rest of the broker runs one way.

A cluster below feature level 10 is *old*. It is upgraded by stopping all its nodes, and starting this version on each.

- ``gate`` keeps a starting node from serving until its cluster has risen, and from running beside an old node.
- ``old_folders`` prepares a data folder of 0.4.0 or earlier, and its open logs.
- ``level_steps`` converts the metadata when the level rises. ``agreed_values`` is how level 9 shared settings.
- ``old_recovery`` drops lost nodes from a cluster without replicas.
- ``old_defaults`` and ``old_snapshots`` make up for what old snapshots in an object store don't say.

Readers of old commands, snapshots and files stay beside the readers of new ones, whose code they share.
"""
