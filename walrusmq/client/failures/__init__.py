"""What happens to a record whose handler has failed, in a `Consumer`, a `ShareConsumer` and FastStream alike.

Begin with ``policy``. ``outage`` holds the records that wait out an outage, and ``new_topic`` creates a topic for
``consumer.dead_letters``.
"""
