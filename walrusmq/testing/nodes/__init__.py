"""The test brokers, in the child process.

``local_broker``, ``local_cluster`` and ``local_controls`` implement the public methods. A ``host`` runs one node.
"""
