"""Turns socket bytes into requests, and responses back into bytes. It knows no handler.

- ``listener`` accepts clients on its ``ports``. A ``connection`` reads frames from its ``client_socket``, within the
  limits of ``request_memory``. Its ``client_activity`` says which topics and groups it has used.
  ``refused_clients`` remembers those that can't get in.
  ``refused_batches`` passes a refusal on to the next batch.
- ``dispatcher`` decodes a request and calls its handler, by the rules in ``handling``.
- ``response_writer`` keeps a connection's responses in order, and writes them to its socket.
- A connection's ``login`` runs one of the SASL ``mechanisms``. ``logins`` checks passwords and ``tokens`` for all
  ports, by the ``login_rules``.
- ``encryption`` keeps the TLS files of all ports.
- ``tracing`` times requests. ``http`` is a small HTTP server.

A client's ``vicinity`` tells whether localhost leads it to this node.
"""
