"""The commands that read stored data without a node: ``walrusmq dump`` and ``walrusmq store``."""
