"""Says where the value of a topic's or a node's setting comes from."""

OF_TOPIC = "set for this topic"
SET_FOR_ALL = "node set"
OF_BROKER = "broker setting"
"""The node has started with the value, or takes it from its cluster."""
DEFAULT = "default"
SOURCES = {1: OF_TOPIC, 2: "set for this node", 3: SET_FOR_ALL, 4: OF_BROKER, 5: DEFAULT}
"""By Kafka's numbers (KIP-226)."""


def source_text(source: int) -> str:
    """A config's source in words."""
    return SOURCES.get(source, "unknown source")
