"""Consumer groups and their committed offsets.

``GroupCoordinator`` (coordinator.py) is the entry point: it finds or creates a request's group, and carries out the
group's decisions. ``Group`` (group.py) decides and has no I/O. ``CommittedOffsets`` manages offsets, and both keep
their state in the topic ``__consumer_offsets`` (offsets_log.py).
"""
