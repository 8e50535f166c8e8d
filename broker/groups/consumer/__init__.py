"""Groups with the consumer protocol (KIP-848), in which each partition has one owner. Nothing here has I/O.

``consumer_group`` has the state. It answers ``consumer_requests``, and the ``classic_requests`` of members that still
speak the classic protocol. ``migration`` converts a running group between the two protocols.
"""
