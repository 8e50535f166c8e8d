"""Record batches: the 61-byte header, the records after it, their compression and their checksum.

- The ``header`` is all that most code reads. ``crc`` is its checksum, and ``scan`` walks a log by its headers.
- The records are objects in ``batch``, and bytes in ``record_bytes``. Both use ``varints`` and ``compression``.
- ``markers`` end transactions, and ``legacy`` refuses the formats from before Kafka 0.11.
"""
