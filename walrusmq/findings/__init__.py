"""The one list of findings that ``walrusmq doctor`` and the overview page show. The rules here have no I/O.

A rule turns evidence into a `Finding`. Add it to the module that has its evidence, and both show it:

- ``cluster``: the nodes, voters and replicas, as DescribeCluster describes them. See `cluster.RULES`.
- ``placement``: the loss of a rack, and the topics that stay spread unevenly. Its rules are in the same list.
- ``nodes``: each node's disk, clock and ports.
- ``applications``: producers, groups and transactions. ``stuck_groups`` decides when a group is stuck,
  and ``trends`` where its lag is heading. Both go by ``arrivals``.
- ``queues``: share groups that finish no jobs, and dead letters that wait.
- ``lags``: the evidence about groups that ``applications`` and ``queues`` share.
- ``load``: nodes that can't keep up, and the clients that cause it.
- What only a node can compute goes into ``broker/monitoring/own_findings.py``, and needs no new field in a message.

A new finding is a warning, because a problem changes the exit code of ``doctor``. ``wording`` formats numbers, lists
and commands. ``summary`` has the figures of ``walrusmq nodes``.
"""
