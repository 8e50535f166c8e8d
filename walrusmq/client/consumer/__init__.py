"""The consumer.

A record goes from the ``fetcher`` into ``positions``, from which the ``reader`` hands it to the ``consumer``.
``progress`` knows which records are handled, and the ``committer`` commits them. ``group`` keeps it in its group.
For `Consumer.process`, the ``dispatcher`` takes the records from the reader.
"""

from typing import TYPE_CHECKING

from walrusmq._moved import forward_classes

if TYPE_CHECKING:
    from walrusmq.client.consumer.consumer import Consumer as Consumer

__all__ = ["Consumer"]

__getattr__ = forward_classes(__name__, "consumer")
