"""The producer.

A record goes from ``producer`` into the ``accumulator``, from which the ``sender`` sends it in a ``batch``.
"""
