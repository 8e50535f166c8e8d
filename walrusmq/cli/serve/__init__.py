"""``walrusmq serve`` and ``walrusmq config``."""
