"""The limits that all formats share."""

MAX_SCHEMA_BYTES = 1024 * 1024
"""The size of one schema's text, in UTF-8."""
MAX_DEPTH = 100
"""How deeply a schema or a value may nest."""
MAX_STEPS = 1_000_000
"""How many parts of schemas or values one call may visit."""
