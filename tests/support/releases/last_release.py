"""Finds the last release in the manual's table."""

from support.processes.pages import released_commits

from walrusmq._checkout import FOLDERS

SOURCE_FOLDERS = ("walrusmq", *FOLDERS)


def last_release() -> str:
    """Its commit."""
    return released_commits()[-1]
