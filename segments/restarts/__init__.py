"""What a stop leaves for the next start, and what a start finds.

A ``clean_stop`` spares the next start its scans. ``folder_use`` notices a power loss or a restore, and ``unrecorded``
finds segments that the metadata lacks.
"""
