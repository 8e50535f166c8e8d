"""Work that nobody waits for: ``tasks`` on the event loop, and ``background`` threads.

A ``work_queue`` works through items a few at a time, and retries them. A ``loop_thread`` runs a loop for code that
blocks. ``walrusmq run`` starts a ``guarded_command``. With ``merged``, many tasks share one request.
"""
