"""How a command finds a cluster and its schema registry, and logs in. Begin with ``bootstrap``."""
