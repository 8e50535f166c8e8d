"""Ids for new topics (KIP-516): random, and easy to handle in Kafka's tools."""

import uuid

# An id with these first six bits begins with a dash in URL-safe base64, so command lines mistake it for a flag.
DASH_BITS = 0b111110


def new_topic_id() -> bytes:
    """A random UUID (version 4), never one that Kafka reserves."""
    while True:
        value = uuid.uuid4().bytes
        if value[0] >> 2 != DASH_BITS:
            return value
