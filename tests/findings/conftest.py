"""Collects the stories."""

from support.stories.files import pytest_collect_file  # noqa: F401 (a hook)
