"""The files of one segment: its log, its indexes, its producers. It knows nothing about partitions."""
