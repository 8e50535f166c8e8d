"""``walrusmq redrive``: sends dead letters back to their topics."""
