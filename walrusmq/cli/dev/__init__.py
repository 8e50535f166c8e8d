"""``walrusmq dev``: a cluster of processes on this machine, and its demo."""
