"""Finds records in a partition's segments: ``reading`` by offset, and ``lookups`` by time.

``committed_reads`` cuts a read at the last stable offset. ``readable_partition`` is what leaders and followers have in
common.
"""
