"""Decides where things go: leaders, followers, sealed segments and voters. Nothing here does I/O or reads a clock.

A partition's *assigned* nodes are where it should be. The members of its open segment may include stand-ins
for assigned nodes that are down. The *holders* of a sealed segment keep its replicas.

- ``layout`` has the one rule that spreads replicas over nodes and racks. The other files build on it.
- ``topic_planner`` and ``new_partitions`` place what is created. ``leaders`` and ``members`` choose the nodes of the
  next segment, in a rotation, a drain or a failover. ``holders`` guides repair, and ``voters`` the Raft membership.
- ``holdings`` finds the emptiest nodes, which take the data of a node that is gone.
- ``safety`` has the rule that no move of a sealed segment may break.
- ``balance`` plans the controller's moves, for the ``pools`` of partitions that may move. ``replica_loads`` and
  ``leader_counts`` even them out, and ``relief`` moves data off filling ``disks``.
  The ``newcomers`` among the nodes get no coordinators yet.
- ``survey`` says what is still to move, and what the loss of a rack would cost.

Whoever proposes a metadata command asks here, and puts the answer into the command. Applying a command never asks,
because all releases must get the same result from it.
"""
