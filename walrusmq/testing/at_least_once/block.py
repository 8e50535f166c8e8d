"""The ``with`` block of ``assert_at_least_once``, in the test's process. ``commit_check`` does the work."""

from collections.abc import Callable
from typing import TYPE_CHECKING

from walrusmq.testing.hints import hint
from walrusmq.testing.process.handles import Handle
from walrusmq.testing.process.unpatched import InThread, running_library

if TYPE_CHECKING:
    from walrusmq.testing.at_least_once.commit_check import CommitCheck

__tracebackhide__ = True


class AtLeastOnce:
    """Begins the check when its block begins, and gives the verdict when it ends."""

    def __init__(self, handle: Handle[CommitCheck]) -> None:
        self._handle = handle
        self.was_entered = False

    def __enter__(self) -> None:
        try:
            self._step(self._handle.methods.begin)
        except BaseException:
            self._handle.clean_up("cancel")
            raise

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        try:
            if error is None:
                self._step(self._handle.methods.finish)
                self._warn()
        finally:
            self._end(error)

    async def __aenter__(self) -> None:
        try:
            await InThread(self._step, self._handle.methods.begin)
        except BaseException:
            self._handle.clean_up("cancel")
            raise

    async def __aexit__(self, _: object, error: BaseException | None, __: object) -> None:
        try:
            if error is None:
                await InThread(self._step, self._handle.methods.finish)
                self._warn()
        finally:
            self._end(error)

    def _step(self, step: Callable[[], None]) -> None:
        self.was_entered = True
        try:
            step()
        except AssertionError as error:
            advice = "\nThis check blocked the event loop: in a coroutine, use `async with`."
            raise AssertionError(f"{error}{advice if running_library() else ''}") from None

    def _warn(self) -> None:
        if warning := self._handle.attributes.warning:
            hint(warning, stacklevel=3)

    def _end(self, error: BaseException | None) -> None:
        if isinstance(error, Exception):
            error.add_note("assert_at_least_once holds back the service's output: wait for that after the block")
        self._handle.clean_up("cancel")
