"""What a node keeps between the requests that ask about the cluster, such as Metadata."""

from collections.abc import MutableMapping
from typing import TYPE_CHECKING, Any

from walrusmq.broker.handlers.cluster_view.listed_nodes import ListedNodes
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.runtime.limits.bounded_dict import BoundedDict

if TYPE_CHECKING:
    from walrusmq.broker.metadata.image import ClusterImage
    from walrusmq.broker.server.handling import EncodedResponse
    from walrusmq.protocol.messages.metadata import MetadataResponseTopic

#: How many whole responses are cached. Clients of one kind use the same version, and a response for 10,000 partitions
#: takes half a megabyte.
MAX_ENCODED_RESPONSES = 16


class ViewState:
    """The caches and the recent history behind the view that clients get of the cluster."""

    __slots__ = ("encoded_responses", "listed", "reported_guesses", "topic_entries")

    def __init__(self, image: ClusterImage) -> None:
        self.listed = ListedNodes(image)
        self.topic_entries: ImageCache[MetadataResponseTopic] = ImageCache(image)
        self.encoded_responses: ImageCache[EncodedResponse] = ImageCache(image, MAX_ENCODED_RESPONSES)
        self.reported_guesses: set[str] = set()
        """The reasons for adapting an advertised address that have been logged."""


class ImageCache[Value]:
    """Values derived from an image. The key must cover all other inputs. Never modify a cached value."""

    __slots__ = ("_image", "_index", "_values")

    def __init__(self, image: ClusterImage, limit: int | None = None) -> None:
        self._image = image
        self._index = -1
        self._values: MutableMapping[Any, Value] = {} if limit is None else BoundedDict(limit)

    def get(self, key: Any) -> Value | None:
        """The cached value, if the image hasn't changed."""
        if self._index != self._image.applied_index:
            self._index = self._image.applied_index
            self._values.clear()
        return self._values.get(key)

    def keep(self, key: Any, value: Value) -> Value:
        """Cache a value derived from the current image. Evicts the oldest one if the cache is full."""
        assert self._index == self._image.applied_index, "get() must be called first, to clear stale values"
        self._values[key] = value
        return value
