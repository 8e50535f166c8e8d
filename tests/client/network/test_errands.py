"""A client's background work runs once at a time, and no error of it goes unreported."""

import asyncio
import logging

import pytest
from support.clients.offline import elapsed_s, in_client_time

from walrusmq.client import Closed, Timeout
from walrusmq.client.network.errands import Errands, guarded, watched

pytestmark = pytest.mark.traceback


class Client:
    def __init__(self):
        self.events = []
        self.errands = Errands("client", lambda: self.note("then"), self.note, lambda: self.note("problem"))

    def note(self, event):
        self.events.append((elapsed_s(), event))

    async def work(self, error=None):
        self.note("begun")
        await asyncio.sleep(1)
        if error is not None:
            raise error

    async def finish(self, key, error=None):
        self.errands.run(key, lambda: self.work(error))
        await self.errands.stopped()


@in_client_time
async def test_a_problem_is_logged_once_and_kept_until_its_errand_succeeds(caplog):
    caplog.set_level(logging.INFO, "walrusmq.client")
    client = Client()
    first, other, second = Timeout("first"), Timeout("other"), Timeout("second")
    for key, error in [("a", first), ("b", other), ("a", second)]:
        await client.finish(key, error)

    assert list(client.errands.problems.items()) == [("b", other), ("a", second)]
    assert client.events[:4] == [(0, "begun"), (1, "problem"), (1.1, "then"), (1.1, "begun")]

    for _ in range(2):
        await client.finish("a")
    assert (client.errands.problems, client.events[-2:]) == ({"b": other}, [(4.3, "begun"), (5.3, "then")])
    assert caplog.messages == [
        "the client has to wait: first",
        "the client has to wait: other",
        "the client has recovered",
    ]


@in_client_time
async def test_a_bug_in_an_errand_fails_its_client(caplog):
    client = Client()
    await client.finish("a", bug := KeyError())
    assert (client.events, caplog.messages) == ([(0, "begun"), (1, bug)], ["the client has failed"])


@in_client_time
async def test_an_errand_runs_again_only_after_it_has_ended_or_was_abandoned():
    client = Client()
    errands = client.errands
    errands.run("a", client.work)
    errands.cancel()
    await errands.stopped()

    for key in "aab":
        errands.run(key, client.work)
    await asyncio.sleep(0.5)

    errands.abandon("a")
    errands.abandon("unknown")
    for _ in range(2):
        errands.run("a", client.work)
        await asyncio.sleep(0.1)

    await errands.stopped()
    assert client.events == [(0, "begun"), (0, "begun"), (0.5, "begun"), (1, "then"), (1.5, "then")]


@pytest.mark.parametrize(
    ("error", "kinds", "is_logged"),
    [
        (None, [], False),
        (Timeout(), [Timeout], False),
        (KeyError(), [KeyError], True),
        (asyncio.CancelledError(), [Closed], False),
    ],
)
@in_client_time
async def test_a_lasting_task_that_ends_early_fails_its_client(caplog, error, kinds, is_logged):
    failures = []
    await asyncio.wait([watched(Client().work(error), "client", failures.append)])
    assert (list(map(type, failures)), caplog.messages) == (kinds, ["the client has failed"] * is_logged)


def test_a_callback_that_raises_fails_its_client(caplog):
    failures = []
    callback = guarded([1].pop, "client", failures.append)
    callback()
    callback()
    assert (list(map(type, failures)), caplog.messages) == ([IndexError], ["the client has failed"])
