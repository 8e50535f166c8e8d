import pytest
from support.releases import interpreted_schemas


@pytest.fixture(scope="session")
def old(tmp_path_factory):
    """The formats' classes of 0.13.0."""
    return interpreted_schemas.load(tmp_path_factory.mktemp("release"))
