"""The cluster's metadata, and the commands that change it.

``ClusterImage`` holds nodes, topics, segments and configs. It changes only when the metadata log applies a command, and
then in the same way on every node.
"""
