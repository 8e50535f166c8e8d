"""The faults that a test plans with ``fail``, ``delay`` and ``drop_connection``. Begin with ``injection``."""
