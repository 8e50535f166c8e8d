"""The network: an ``address``, listening ``sockets``, the ``resolver``, and ``dialing``."""
