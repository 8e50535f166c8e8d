"""Time: all ``clocks``, with a table that says when to use each, and cheap ``waits`` with deadlines.

Retries pause by a ``backoff``. Long work yields to the event loop in the ``time_slicer``. Timeouts for peers use the
``awake_clock``, which leaves out pauses.
"""
