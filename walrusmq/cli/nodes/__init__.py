"""``walrusmq node``, ``walrusmq nodes`` (in ``listing``) and ``walrusmq clients``."""
