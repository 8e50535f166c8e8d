"""The consumer.

A record goes from the ``fetcher`` into ``positions``, from which the ``reader`` hands it to the ``consumer``.
``progress`` knows which records are handled, and the ``committer`` commits them. ``group`` keeps it in its group.
For `Consumer.process`, the ``dispatcher`` takes the records from the reader.
"""
