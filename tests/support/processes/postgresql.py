"""A PostgreSQL server of a test's own, on a loopback port."""

import glob
import os
import shutil
import signal
import subprocess
import tempfile
from contextlib import contextmanager
from pathlib import Path

import pytest
from support.processes.broker_process import free_port
from support.waiting import eventually


@contextmanager
def running_postgresql(*options):
    """Yield the server's URL without a database. Skips the test if PostgreSQL isn't installed."""
    with postgresql_folder(*options) as running, running() as url:
        yield url


@contextmanager
def postgresql_folder(*options):
    """Yield a context manager that runs the server, each time with the same data and URL."""
    initdb = shutil.which("initdb") or max(glob.glob("/usr/lib/postgresql/*/bin/initdb"), default=None)
    if initdb is None:
        pytest.skip("needs PostgreSQL")
    programs = Path(initdb).resolve().parent

    # PostgreSQL refuses to run as root, and another user may not be able to enter TMPDIR.
    user = "nobody" if os.getuid() == 0 else None
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        if user is not None:
            shutil.chown(folder, user)
        create = [initdb, "--no-sync", "--no-locale", "--encoding=UTF8", "--auth=trust", "--username=test", folder]
        subprocess.run(create, user=user, cwd=folder, check=True)

        port = str(free_port())
        address = ["-h", "127.0.0.1", "-p", port]
        serve = [programs / "postgres", "-F", "-D", folder, "-k", folder, *address, *options]

        @contextmanager
        def running():
            with subprocess.Popen(serve, user=user, cwd=folder) as server:
                try:
                    eventually(lambda: subprocess.call([programs / "pg_isready", "-q", *address]) == 0)
                    yield f"postgresql://test@127.0.0.1:{port}"
                finally:
                    server.send_signal(signal.SIGINT)

        yield running
