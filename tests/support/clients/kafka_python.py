"""Settings that the tests need for kafka-python."""

WITHOUT_GROUP = {"auto_offset_reset": "earliest", "metadata_max_age_ms": 1000}
"""Version 3.0 misses a subscription while a metadata request is in flight. Without a group, only a refresh finds it."""
