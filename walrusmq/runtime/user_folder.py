"""The folder in which the processes of one user leave notes for each other."""

from __future__ import annotations

import os
import sys
from pathlib import Path


def user_folder() -> Path:
    """It may not exist yet."""
    if base := os.environ.get("XDG_RUNTIME_DIR"):
        return Path(base, "walrusmq")
    if sys.platform == "win32":
        return Path(os.environ.get("LOCALAPPDATA") or Path.home(), "walrusmq")
    return Path(os.environ.get("TMPDIR", "/tmp"), f"walrusmq-{os.getuid()}")


def is_ours(folder: Path) -> bool:
    """Check the owner: in /tmp, another user could create the folder to redirect us to their broker."""
    if sys.platform == "win32":  # there it is inside the user's profile
        return folder.is_dir()
    try:
        return folder.stat().st_uid == os.getuid()
    except FileNotFoundError:
        return False
