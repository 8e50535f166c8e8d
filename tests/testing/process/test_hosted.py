"""What the child process keeps for its parent, and the messages between them."""

import io
from types import SimpleNamespace as Part

import pytest

from walrusmq.testing.faults.planned_fault import Fault
from walrusmq.testing.nodes.local_broker import LocalBroker
from walrusmq.testing.process.hosted import Hosted
from walrusmq.testing.process.messages import Kind, Reference, encode, read_messages, write_all


class Idle(LocalBroker):
    """It counts as running, but has no node."""

    is_open = False

    def start(self):
        self.is_open = True

    def stop(self):
        self.is_open = False

    def echo(self, *arguments, **named):
        return (*arguments, *named.values())


@pytest.fixture
def hosted(monkeypatch):
    monkeypatch.setattr("walrusmq.testing.process.hosted.LocalBroker", Idle)
    adopted = []
    hosted = Hosted(lambda: 5, adopted.append)
    hosted.adopted = adopted
    return hosted


def test_an_object_keeps_its_number_until_it_is_released_and_plain_values_travel(hosted):
    broker, fault = hosted.create("broker", {"port": 1}), Fault("f", 0, 2, print)
    same, ((made,), plain) = hosted.call(broker, "echo", (broker,), {"nested": ((fault,), [1])})
    assert (same, type(made), made != broker, plain) == (broker, Reference, True, [1])
    assert (hosted.get(made, "times"), hosted.call(broker, "clock._clients_now_ms", (), {})) == (2, 5)

    hosted.release(made.number)
    with pytest.raises(KeyError):
        hosted.get(made, "times")
    assert hosted.call(broker, "echo", (fault,), {}) != (made,)


def test_only_an_abandoned_broker_is_stopped_for_a_new_one_that_needs_its_port(hosted, caplog):
    held, abandoned, elsewhere, stopped, new = (hosted.create("broker", {"port": port}) for port in (1, 1, 2, 1, 1))
    for each in (held, abandoned, elsewhere):
        hosted.call(each, "start", (), {})
    for each in (abandoned, elsewhere, stopped):
        hosted.release(each.number)
    assert len(hosted.running()) == 3

    for _ in range(2):
        hosted.prepare_start(new, "surroundings")
    assert [each.chosen_ports for each in hosted.running()] == [{1}, {2}]
    assert (hosted.get(held, "is_open"), hosted.adopted, len(caplog.messages)) == (True, ["surroundings"] * 2, 1)


def test_messages_survive_short_reads_and_writes_and_one_that_is_cut_off_is_dropped():
    messages = [(Kind.HEARTBEAT, 0, b""), (Kind.CALL, -1, b"body"), (Kind.LOG, 2**62, b"more")]
    pipe, ends = io.BytesIO(), []
    for message in messages:
        write_all(Part(write=lambda data: pipe.write(data[:3])), encode(*message))
        ends.append(pipe.tell())
    assert pipe.getvalue().startswith(encode(Kind.HEARTBEAT))

    for size in range(ends[-1] + 1):
        received = io.BytesIO(pipe.getvalue()[:size])
        found = list(read_messages(Part(read=lambda most, received=received: received.read(min(most, 3)))))
        assert found == messages[: sum(end <= size for end in ends)]
