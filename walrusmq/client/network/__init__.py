"""How every client reaches the brokers. Begin with ``cluster``, which owns each ``connection``."""
