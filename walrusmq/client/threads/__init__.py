"""The threads behind ``walrusmq.blocking``, and what they do when the program ends."""
