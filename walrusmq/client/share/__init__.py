"""The share consumer, which reads topics as a work queue. Begin with ``consumer``."""
