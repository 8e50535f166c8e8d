"""``walrusmq consume``: filters records, prints them, and commits what was printed."""
