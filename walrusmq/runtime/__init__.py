"""The bottom layer. The broker, the clients and the test kit all build on it, and it imports none of them.

Each subject has a package: ``timing``, background ``work``, the ``disk``, the ``network``, ``tls``, ``text`` and
``limits``. All that differs between Linux, macOS and Windows is in ``system``.
"""
