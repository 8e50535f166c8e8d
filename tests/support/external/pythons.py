"""Finds other versions of Python on this machine."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest


def find_python(version: str) -> str:
    """Search pyenv's folder and the PATH, or skip the test. A shim of pyenv may be on the PATH and refuse to run."""
    if version == "{}.{}".format(*sys.version_info):
        return sys.executable

    pyenv = Path(os.environ.get("PYENV_ROOT", Path.home() / ".pyenv"))
    for folder in (*sorted(pyenv.glob(f"versions/{version}.*/bin")), *os.get_exec_path()):
        python = shutil.which(f"python{version}", path=folder)
        if python and subprocess.run([python, "-V"], check=False, capture_output=True).returncode == 0:
            return python

    pytest.skip(f"needs Python {version}")
