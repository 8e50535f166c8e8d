"""The facts that a node gathers for ``walrusmq doctor`` and the overview page. The rules are in ``walrusmq/findings/``.

- ``diagnosis`` collects what all nodes report, and applies the rules for one user.
- ``backlogs`` looks up the records that wait for a group whose offsets don't move. ``write_rates`` finds how fast
  their topics grow.
"""
