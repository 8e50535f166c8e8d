"""Tests that `test_usual_patches.py` runs in a process of their own."""

import asyncio
import logging
import os
import random
import sys
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from unittest import mock

import nest_asyncio
import psutil
import pytest
import time_machine
from blockbuster import blockbuster_ctx
from confluent_kafka import Producer
from freezegun import freeze_time

MOCKED = (
    "_thread.start_new_thread",
    "asyncio.sleep",
    "asyncio.create_task",
    "asyncio.get_running_loop",
    "asyncio.to_thread",
    "builtins.open",
    "logging.getLogger",
    "os.makedirs",
    "os.path.exists",
    "os.urandom",
    "shutil.rmtree",
    "socket.socket",
    "subprocess.Popen",
    "tempfile.mkdtemp",
    "threading.Thread",
    "time.sleep",
    "time.time",
    "uuid.uuid4",
)


@contextmanager
def never_called(name):
    with mock.patch(name) as replacement:
        yield
    assert replacement.call_args_list == [], name


@contextmanager
def seeded_random():
    random.seed(1)
    state = random.getstate()
    yield
    assert random.getstate() == state


PATCHES = {
    "freezegun": partial(freeze_time, "2020-01-01"),
    "time-machine": partial(time_machine.travel, 0, tick=False),
    "blockbuster": blockbuster_ctx,
    "an empty environment": partial(mock.patch.dict, os.environ, clear=True),
    "a seeded random": seeded_random,
    **{name: partial(never_called, name) for name in MOCKED},
}
#: time-machine refuses to run with freezegun, and blockbuster calls the other one.
CLASHING = ("time-machine", "asyncio.get_running_loop")


async def use(broker):
    fault = broker.fail("Produce", error="NOT_ENOUGH_REPLICAS")
    broker.create_topic("orders")
    producer = Producer({"bootstrap.servers": broker.bootstrap_servers, "retry.backoff.ms": 1, "log_level": 0})
    producer.produce("orders", b"1")
    assert (producer.flush(30), fault.used) == (0, 1)
    broker.restart()
    broker.send("orders", b"2")
    assert [record.value for record in await broker.wait_for_records_async("orders", 2)] == [b"1", b"2"]
    assert broker.wait_for([True, False].pop)
    assert await broker.wait_for_async([True, False].pop)


def test_pyfakefs_from_before_the_first_broker(fs, walrus):
    asyncio.run(use(walrus))
    assert os.listdir("/tmp") == []


@pytest.mark.parametrize("patch", PATCHES)
def test_a_patch(walrus, patch):
    async def patched():
        with PATCHES[patch]():
            await use(walrus)

    asyncio.run(patched())


def test_all_patches_while_a_child_starts(walrus):
    (child,) = psutil.Process().children()
    child.kill()
    with suppress(RuntimeError):
        walrus.stop()

    async def patched():
        with ExitStack() as stack:
            for name in [each for each in PATCHES if each not in CLASHING]:
                stack.enter_context(PATCHES[name]())
            with walrus:
                await use(walrus)
            async with walrus:
                await use(walrus)

    asyncio.run(patched())


def test_the_brokers_log_goes_to_caplog_and_not_to_the_output(walrus, caplog, capfd):
    caplog.set_level(logging.DEBUG, "walrusmq")
    walrus.stop()
    walrus.start()
    asyncio.run(use(walrus))
    assert " INFO walrusmq" in walrus.log
    assert caplog.messages[0] in walrus.log
    assert capfd.readouterr() == ("", "")


def test_nest_asyncio_which_cannot_be_undone(walrus):
    asyncio.set_event_loop(asyncio.new_event_loop())
    nest_asyncio.apply()
    asyncio.run(use(walrus))


def test_none_of_this_has_imported_the_broker():
    assert not {"walrusmq.broker", "walrusmq.segments", "walrusmq.consensus"} & sys.modules.keys()
