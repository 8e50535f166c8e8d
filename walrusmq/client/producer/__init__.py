"""The producer.

A record goes from ``producer`` into the ``accumulator``, from which the ``sender`` sends it in a ``batch``.
"""

from typing import TYPE_CHECKING

from walrusmq._moved import forward_classes

if TYPE_CHECKING:
    from walrusmq.client.producer.producer import Producer as Producer

__all__ = ["Producer"]

__getattr__ = forward_classes(__name__, "producer")
