"""The faults that a test plans with ``fail``, ``delay`` and ``drop_connection``. Begin with ``injection``."""

from walrusmq._moved import forward_classes

__getattr__ = forward_classes(__name__, "injection", "_closing")
