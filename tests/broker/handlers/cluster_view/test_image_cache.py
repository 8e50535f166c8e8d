"""A cache that is valid until the cluster image changes."""

from walrusmq.broker.handlers.cluster_view.view_state import ImageCache
from walrusmq.broker.metadata.commands import RegisterNode
from walrusmq.broker.metadata.image import ClusterImage


def test_a_value_is_cached_until_the_image_changes() -> None:
    image = ClusterImage()
    cache: ImageCache[str] = ImageCache(image)
    assert cache.get("a") is None
    assert cache.keep("a", "first") == "first"
    assert cache.get("a") == "first"
    image.apply(1, RegisterNode(node_id=1))
    assert cache.get("a") is None
    cache.keep("a", "second")
    assert cache.get("a") == "second"


def test_a_full_cache_evicts_the_oldest_value() -> None:
    cache: ImageCache[int] = ImageCache(ClusterImage(), limit=2)
    for key in (1, 2, 3):
        assert cache.get(key) is None
        cache.keep(key, key)
    assert [cache.get(key) for key in (1, 2, 3)] == [None, 2, 3]
