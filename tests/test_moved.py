"""The imports and pickles of earlier releases find what has moved since."""

import pickle
from importlib import import_module

import pytest

import walrusmq.client
from walrusmq._moved import MODULES


@pytest.mark.parametrize(("former", "present"), MODULES.items())
def test_a_former_name_gives_the_same_module(former, present):
    assert import_module(former) is import_module(present)


@pytest.mark.parametrize(
    ("module", "name"),
    [
        ("admin", "Admin"),
        ("batch", "RecordMetadata"),
        ("consumer", "Consumer"),
        ("producer", "Producer"),
        ("registry", "RegistryError"),
        ("share_records", "ShareRecord"),
    ],
)
def test_a_pickle_finds_a_class_by_its_former_module(module, name):
    stored = f"cwalrusmq.client.{module}\n{name}\n.".encode()

    assert pickle.loads(stored) is getattr(walrusmq.client, name)


def test_a_name_that_never_existed_is_an_import_error():
    with pytest.raises(ImportError, match="Nothing"):
        from walrusmq.client.producer import Nothing  # noqa: F401


@pytest.mark.parametrize("name", ["Admin", "Consumer", "Producer"])
def test_a_star_import_of_a_former_module_finds_its_client(name):
    names = {}
    exec(f"from walrusmq.client.{name.lower()} import *", names)

    assert names[name] is getattr(walrusmq.client, name)
