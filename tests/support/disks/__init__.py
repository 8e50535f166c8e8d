"""Disks that misbehave.

`crash_disk` (real files) and `lossy_disk` (in memory) lose unsynced data, by the model in `sectors`. `sick_disk` hangs
or fails, `small_disk` fills up, `strict_files` refuses what Windows refuses, and `open_files` counts.
"""
