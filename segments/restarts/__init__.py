"""The work at a shutdown, and the checks at the next start.

- ``clean_stop`` records where each log ends, so that the next start needn't scan.
- ``folder_use`` gathers the evidence of a power loss or a restored backup, and ``verdict`` judges it.
  ``progress`` notices a backup that was copied over a crashed node.
- ``unrecorded`` finds segments that the metadata lacks.
- ``missing_logs`` finds those that a backup lacks, with the help of ``log_ends``.
"""
