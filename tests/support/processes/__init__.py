"""Brokers and commands in processes of their own.

`broker_process` runs one node, and `clusters` several. `patient_nodes` and `frequent_snapshots` change their limits.
`forked_command` starts a command cheaply, and `pages` runs the manual's commands. `copying` serves the tests of
``walrusmq copy``, and `kit_process` those of the test kit. `benchmark_process` runs a benchmark.
"""
