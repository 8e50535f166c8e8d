"""Reads and changes what a test's nodes hold: topics, records, groups and transactions."""
