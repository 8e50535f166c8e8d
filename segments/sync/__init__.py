"""Makes appended batches durable.

The thread in ``commit`` runs ``sync_rounds``, in which many partitions share a sync of the ``journal``.
"""
