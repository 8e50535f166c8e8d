"""Moves the bytes of segments between nodes. ``partitions`` decides what goes where.

- ``copy_reads`` reads the files of another node's copy. ``transfers`` completes this node's copy of a sealed segment.
"""
