"""``walrusmq schemas``: the subjects of a schema registry."""
