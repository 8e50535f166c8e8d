"""A node's part in its cluster. `Cluster` is this package's interface, even on a single node.

- How a node joins, stays and leaves: ``membership``, ``registration`` and ``heartbeats``, ``removal``.
- What the controller decides: who is dead (``controller``, by the rules in ``liveness``), who may join (``admission``),
  who votes (``voters``).
- Communication between nodes: ``peers``, ``relays`` and ``answers``.
"""
