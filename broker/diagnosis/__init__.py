"""The facts that a node gathers for ``walrusmq doctor`` and the overview page. The rules are in ``walrusmq/findings/``.

- ``reports`` polls the nodes when a command asks.
- ``diagnosis`` collects what all nodes report, and applies the rules for one user.
- ``backlogs`` finds out how long records have waited for running groups, and how fast more arrive.
"""
