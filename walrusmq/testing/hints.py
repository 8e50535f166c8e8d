"""Warnings that never fail a test, so that a new one doesn't break a suite that runs with ``-W error``."""

import sys
import warnings


def hint(text: str, *, stacklevel: int) -> None:
    """Like ``warnings.warn``, but a filter with the action ``error`` only shows the warning."""
    try:
        warnings.warn(text, stacklevel=stacklevel + 1)
    except UserWarning as warning:
        frame = sys._getframe()
        for _ in range(stacklevel):
            frame = frame.f_back or frame
        warnings.showwarning(warning, UserWarning, frame.f_code.co_filename, frame.f_lineno)
