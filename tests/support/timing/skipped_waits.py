"""Virtual time for a test of one component that has timers, but no sockets and no threads."""

import asyncio
import functools
import selectors


class _JumpingSelector(selectors.SelectSelector):
    now_s = 0.0

    def select(self, timeout=None):
        assert timeout is not None, "everything waits, and no timer is set"
        self.now_s += timeout
        return []


def jumping_loop():
    selector = _JumpingSelector()
    loop = asyncio.SelectorEventLoop(selector)
    loop.time = lambda: selector.now_s
    return loop


def with_skipped_waits(test):
    """Run an async test in a loop whose clock jumps to the next timer."""

    @functools.wraps(test)
    def run(**fixtures):
        with asyncio.Runner(loop_factory=jumping_loop) as runner:
            runner.run(test(**fixtures))

    return run
