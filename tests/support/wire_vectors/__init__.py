"""Checks the codecs against test vectors: messages together with the bytes that Kafka's own code encodes them to.

The tests of ``protocol/`` use this package. To use it by hand, run ``PYTHONPATH=tests python -m support.wire_vectors``.
"""
