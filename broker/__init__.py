"""A single node's broker. ``node.py`` assembles the subpackages, and each ``__init__.py`` describes its files."""

import sys

from walrusmq import _NO_WINDOWS

if sys.platform == "win32":
    raise ImportError(_NO_WINDOWS)
