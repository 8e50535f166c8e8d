"""Clients' regular expressions in RE2's syntax: ``patterns``, with their ``character_classes``."""
