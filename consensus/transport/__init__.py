"""The connections between nodes on ``internal.listen``: hellos, requests and responses, and Raft messages.

- Outgoing: ``transport`` has a ``link`` for each peer and purpose, which keeps a ``dialed_connection`` open. That
  matches responses to requests, queues Raft messages, and pings by its ``keepalive``.
- Incoming: the ``acceptor`` makes an ``accepted_connection``, which delivers to the ``receiver``.
- Both ends are a ``framed_connection``. Its bytes are in ``framing`` and ``raft_messages``.
- The handshake is the ``hello``. It proves the ``secret``, which may be a ``generated_secret``.
- ``limits``, ``errors`` and ``counters`` serve all of these.
"""
