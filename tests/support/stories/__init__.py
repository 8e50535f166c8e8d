"""Stories: text files of commands and all that they print. ``tests/README.md`` has their format.

`files` collects and plays them. `stage` has the nodes, the clients and the time, `screen` the streams of a command, and
`mishaps` what goes wrong between a command and its cluster.
"""
