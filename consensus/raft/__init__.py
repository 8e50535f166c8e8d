"""Raft as a pure core. Messages and the time go in, messages and decisions come out. It has no I/O and no clock.

A driver owns a `RaftNode` (node.py), and gives it messages (`step`), the time (`tick`) and proposals. After each call,
the driver carries out the work that `ready` returns, in the order that `ready` documents.

- ``node`` has elections and the follower's side. It uses the ``election_timer``, and gathers an ``incoming_snapshot``.
- ``leadership`` has the leader's side: each follower's ``progress``, and the ``rounds`` of heartbeats.
- ``log_view`` is the log in memory, and ``configuration`` lists the members.
- ``types`` has the messages, which ``validation`` checks. ``config`` has the limits, and ``errors`` the refusals.
"""
