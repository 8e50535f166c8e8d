"""The foundations. They import nothing else from the broker.

- Time: the ``clock``, cheap ``waits`` with deadlines, and ``turns``, which cut long work into short slices.
- ``tasks`` run in the background. ``life`` says whether the node is serving, stopping or has failed.
- Resources: ``sockets``, the limits of the ``process``, and fair ``shares`` for clients.
"""
