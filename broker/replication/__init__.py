"""Keeps the copies of open segments, and ends a segment whose leader is lost. ``assembly`` builds the parts.

- While the leader lives: its ``stream`` sends each batch to the ``followers``, and keeps their ``progress``.
  ``member_changes`` starts a rollover when other members are wanted. ``rejoins`` says when a node that has failed
  is tried again.
- When the leader is lost: the ``failover`` asks the members, and ``failover_end`` picks the segment's end.
  ``warm_up`` has compiled their messages.
- Either way, ``seals`` records the end and the next members. The other nodes do their part through ``close_requests``.
"""
