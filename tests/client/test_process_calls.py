"""Both blocking consumers end ``process`` in the same way."""

import signal
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from support.clients.kit import send_each
from support.waiting import PATIENCE_S, eventually

from walrusmq import blocking
from walrusmq.client import ClientError, Closed

WAITING = "waits for the handler of jobs-0 at offset 0"


@pytest.fixture(params=[blocking.Consumer, blocking.ShareConsumer])
def consumer(request, walrus, monkeypatch):
    monkeypatch.setattr("walrusmq.client.process_calls.SILENCE_S", 0)
    send_each(walrus, "jobs", "a")
    with request.param(walrus.bootstrap_servers, "jobs", group="g", auto_offset_reset="earliest") as consumer:
        yield consumer


@pytest.mark.skipif(not hasattr(signal, "pthread_kill"), reason="this system can't signal a thread")
def test_close_names_a_hung_handler_and_ctrl_c_ends_the_wait(consumer, caplog):
    has_begun = threading.Event()
    is_interrupted = threading.Event()
    may_end = threading.Event()
    pressing = threading.Lock()

    def interrupt_once(*_):
        if not is_interrupted.is_set():
            is_interrupted.set()
            raise KeyboardInterrupt

    def press_ctrl_c():
        """Python misses a signal that comes just as the thread begins to wait, so this may have to be repeated."""
        with pressing:
            if not may_end.is_set():
                signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)
        return is_interrupted.wait(1)

    def hang(record):
        has_begun.set()
        eventually(lambda: WAITING in caplog.text)
        eventually(press_ctrl_c)
        may_end.wait()

    before = signal.signal(signal.SIGUSR1, interrupt_once)
    with ThreadPoolExecutor() as threads:
        try:
            processing = threads.submit(consumer.process, hang)
            assert has_begun.wait(PATIENCE_S)
            with pytest.raises(KeyboardInterrupt):
                consumer.close()
            assert isinstance(processing.exception(PATIENCE_S), Closed)
        finally:
            with pressing:
                may_end.set()
            signal.signal(signal.SIGUSR1, before)

    assert "stops without the handler of jobs-0 at offset 0" in caplog.text


def test_a_consumer_that_fails_waits_for_its_threads_and_their_work_counts(walrus, consumer, caplog):
    finished = []

    def handle(record):
        (call,) = consumer._client._calls.running
        consumer._thread.loop.call_soon_threadsafe(call._fetcher.end, ClientError("no more fetches"))
        eventually(lambda: WAITING in caplog.text)
        finished.append(record.offset)

    with pytest.raises(ClientError, match="no more fetches"):
        consumer.process(handle)
    assert finished == [0]

    consumer.close()
    assert walrus.lag("g") == 0
