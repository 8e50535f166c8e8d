"""Serves clients that still ask a former leader or coordinator, by passing their requests on to the present one.

``stale_clients`` decides whether a client's request is forwarded, or the client is redirected. It goes by the client's
software, and by its ``forwarded_rate``. Each kind of request has its own forwarder:

- ``batch_forwarder`` sends batches in order, over the nodes' own connections. The gateway uses it too.
- ``read_forwarder`` sends reads to the leaders' client ports, with the gateway's code.
- ``admin_forwarder`` asks again after a move has made this node refuse an admin request or a commit. ``admin_rules``
  says how each API is treated, and ``admin_answers`` merges the two responses.

These modules belong to different layers of the broker, so ``.importlinter`` places each one.
"""
