"""Replicates open segments, and fails over when a leader is lost. ``assembly`` builds the parts.

An open segment's *members* are the nodes that write it: its leader and its followers. A follower can be dropped. For
any other change, the segment is sealed, and the next one opens with other members.

- Replication: ``stream`` sends the leader's batches, ``progress`` tracks them, and ``followers`` stores them.
  ``replica_timeout`` says how long to wait for another node's disk.
- Reads from followers: ``watermarks`` tells them how far consumers may read, and ``followed_partitions`` serves those.
- Membership: ``member_changes`` finds the segments that need other members, and ``drops`` takes followers out.
  ``rejoins`` says when a failed node may be a member again.
- Failover: ``failover`` asks the members how much they have, and ``failover_end`` picks the segment's end.
- Sealing: ``seals`` records the end and the next members, after asking them through ``close_requests``.
"""
