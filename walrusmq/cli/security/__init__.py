"""``walrusmq acls``, ``walrusmq users`` and ``walrusmq certificates``."""
