"""Other people's programs, and stand-ins for them.

Real ones: `apache_kafka`, `kafka_tools` (with `tool_session`), `prometheus`, `browser`, `pythons`, and Docker
(`containers` and `isolation`).
Stand-ins: `foreign_broker`, `scripted_cluster`, `planned_registry`, and the object stores in `buckets`.
With `plain_messages`, their requests and responses are dicts.
"""
