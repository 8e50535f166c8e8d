"""What a node keeps between the requests that ask about the cluster, such as Metadata."""

from typing import TYPE_CHECKING

from walrusmq.broker.handlers.cluster_view.image_cache import MAX_ENCODED_RESPONSES, ImageCache
from walrusmq.broker.handlers.cluster_view.listed_nodes import ListedNodes

if TYPE_CHECKING:
    from walrusmq.broker.metadata.image import ClusterImage
    from walrusmq.broker.server.handling import EncodedResponse
    from walrusmq.protocol.messages.metadata import MetadataResponseTopic


class ViewState:
    """The caches and the recent history behind the view that clients get of the cluster."""

    __slots__ = ("encoded_responses", "listed", "reported_guesses", "topic_entries")

    def __init__(self, image: ClusterImage) -> None:
        self.listed = ListedNodes(image)
        self.topic_entries: ImageCache[MetadataResponseTopic] = ImageCache(image)
        self.encoded_responses: ImageCache[EncodedResponse] = ImageCache(image, MAX_ENCODED_RESPONSES)
        self.reported_guesses: set[str] = set()
        """The reasons for adapting an advertised address that have been logged."""
