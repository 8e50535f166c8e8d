"""``walrusmq groups``: lag, resets, and skipping a bad record."""
