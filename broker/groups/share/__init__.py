"""Share groups (KIP-932), whose members share partitions, as their coordinator sees them. Nothing here has I/O.

``share_group`` has the members, and a ``share_state`` for each partition. It answers ``share_requests``, and is stored
as ``share_records``. The topics' records are delivered by the partitions' leaders, in `walrusmq.broker.shares`.
"""
