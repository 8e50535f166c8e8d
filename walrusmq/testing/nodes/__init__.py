"""The test brokers, in the child process.

``local_broker``, ``local_cluster`` and ``local_controls`` implement the public methods. A ``host`` runs one node.

A new call needs two definitions: its signature and text in ``controls``, and its work in ``local_controls``. They can't
be one, because the work imports the broker, and the test's process must not.
"""
