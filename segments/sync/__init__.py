"""Makes appended batches durable.

``commit`` has the thread that syncs logs, and ``sync_rounds`` decides how it syncs each one. The ``journal`` lets small
appends to many partitions share a single sync.
"""
