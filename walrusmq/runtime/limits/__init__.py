"""Limits: those of the ``process``, a ``bounded_dict`` for caches, and the ``log_budget`` for floods of lines."""
