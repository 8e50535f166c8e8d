"""Finds the last release in the manual's table."""

from support.processes.pages import released_commits

SOURCE_FOLDERS = ("walrusmq", "broker", "consensus", "metrics", "protocol", "segments")


def last_release() -> str:
    """Its commit."""
    return released_commits()[-1]
