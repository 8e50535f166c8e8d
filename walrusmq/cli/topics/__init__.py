"""``walrusmq topics``, and the commands about a topic's segments: ``state``, ``rollover`` and ``balance``."""
