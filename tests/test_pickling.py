"""Errors, records and results survive pickle and copy. The tests discover the classes, so a new one is covered."""

import copy
import errno
import importlib
import inspect
import pickle
import pkgutil

import pytest
from support.nodes.embedded import running_node

import walrusmq
from walrusmq import Admin, Consumer, Producer, ShareRecord
from walrusmq.client.enqueued import Readers
from walrusmq.client.errors import BrokerError, FailedAcknowledgement, Timeout
from walrusmq.protocol.records.compression import Codec

LEFT_OUT = ("__main__", "cli", "faststream", "opentelemetry", "pytest_plugin", "testing")
"""Errors of the command line never leave it, the integrations define none, and the fixture has tests of its own."""
ARGUMENTS = {
    "int": 3,
    "Codec": Codec.ZSTD,
    "Sequence": [FailedAcknowledgement("jobs", 1, 2, "accept", BrokerError(121, "jobs-1"))],
}
"""An argument for a constructor, by its annotation. Any other parameter gets its own name."""


def classes_in(module):
    """The classes that a module defines, and those of all modules below it."""
    yield from (each for each in vars(module).values() if inspect.isclass(each) and each.__module__ == module.__name__)
    for child in pkgutil.iter_modules(getattr(module, "__path__", [])):
        if child.name not in LEFT_OUT:
            yield from classes_in(importlib.import_module(f"{module.__name__}.{child.name}"))


def described(value):
    """All that a copy must keep, in a form that can be compared. Errors themselves are compared by identity."""
    if isinstance(value, BaseException):
        return type(value), str(value), value.args, getattr(value, "errno", None), described(vars(value))
    if isinstance(value, dict):
        return [described(item) for item in value.items()]
    if isinstance(value, tuple | list):
        return type(value), [described(each) for each in value], getattr(value, "__dict__", None)
    return type(value), value


def assert_survives(value):
    for duplicate in (copy.copy(value), copy.deepcopy(value), pickle.loads(pickle.dumps(value))):
        assert described(duplicate) == described(value)


def example_of(kind):
    if not inspect.isfunction(kind.__init__):
        return kind("what happened")
    parameters = inspect.signature(kind).parameters.values()
    return kind(*(ARGUMENTS.get(getattr(it.annotation, "__name__", it.annotation), it.name) for it in parameters))


@pytest.mark.slow
def test_every_error_keeps_its_type_message_and_attributes():
    """If this fails for a new error, let it inherit from PicklableError."""
    kinds = [each for each in classes_in(walrusmq) if issubclass(each, BaseException)]
    assert {"BrokerError", "InvalidSchema", "MetadataDamaged", "SettingError"} <= {each.__name__ for each in kinds}
    for error in map(example_of, kinds):
        error.add_note("a note")
        error.is_retriable = "changed after the constructor"
        assert_survives(error)


def test_an_error_that_is_also_a_system_error_keeps_its_number():
    assert_survives(Timeout(errno.ETIMEDOUT, "no answer", "a file"))


def test_every_type_of_record_and_result_keeps_its_fields():
    kinds = [each for each in classes_in(walrusmq.client) if issubclass(each, tuple) and each is not Readers]
    assert ShareRecord in kinds
    for kind in kinds:
        assert_survives(kind._make(kind._fields))


async def test_what_the_clients_return_refers_to_no_buffer_or_connection(tmp_path):
    async with running_node(tmp_path) as node:
        servers = "{}:{}".format(*node.listen_address)
        async with Producer(servers) as producer:
            assert_survives(await producer.send("orders", b"value", key=b"key", headers={"source": "test"}))
        async with Consumer(servers, "orders", group="billing") as consumer, Admin(servers) as admin:
            assert_survives(await anext(aiter(consumer)))
            await consumer.commit()
            for describe in (admin.describe_topics, admin.describe_configs, admin.describe_segments):
                assert_survives(await describe("orders"))
            for describe in (admin.describe_group, admin.group_offsets):
                assert_survives(await describe("billing"))
            assert_survives(await admin.describe_cluster())
