"""The per-user folder in which running brokers record their addresses, so that commands can find them."""

import os
from pathlib import Path

from walrusmq.runtime.system import system


def user_folder() -> Path:
    """Return the folder's path. The folder may not exist yet."""
    if base := os.environ.get("XDG_RUNTIME_DIR"):
        return Path(base, "walrusmq")
    return system.user_folder()


def is_ours(folder: Path) -> bool:
    """Check the owner: in /tmp, another user could create the folder to redirect us to their broker."""
    try:
        return system.user_id() in (folder.stat().st_uid, None)
    except FileNotFoundError:
        return False
