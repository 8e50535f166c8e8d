"""WalrusMQ only: *cursors* are the committed offsets of ``walrusmq get`` and ``walrusmq redrive``."""

CURSOR_METADATA = "walrusmq:cursor"
"""An offset that is committed with this text doesn't expire while its partition has earlier records."""
GET_CURSOR = "walrusmq-get"
REDRIVE_CURSOR = "walrusmq-redrive"
"""The usual groups of those commands. Their offsets count as cursors even without the text, as after a reset."""
