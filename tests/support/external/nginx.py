"""A real nginx, with a configuration from the manual."""

import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from support.waiting import eventually

NGINX = shutil.which("nginx") or shutil.which("nginx", path="/usr/sbin")
TEMPORARY = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")


@contextmanager
def running_nginx(folder: Path, servers: str, address: str) -> Iterator[None]:
    """``servers`` goes into the block ``http``, and must listen at ``address``. This needs no root."""
    folder.mkdir(parents=True, exist_ok=True)
    paths = "".join(f"{name}_temp_path {folder}/{name};\n" for name in TEMPORARY)
    general = f"daemon off; master_process off; pid {folder}/pid; error_log stderr; events {{}}\n"
    (folder / "nginx.conf").write_text(f"{general}http {{\naccess_log off;\n{paths}{servers}}}\n")

    def is_listening() -> bool:
        assert process.poll() is None, (folder / "log").read_text()
        host, _, port = address.rpartition(":")
        with socket.socket() as probe:
            return probe.connect_ex((host, int(port))) == 0

    with (folder / "log").open("wb") as log:
        process = subprocess.Popen([NGINX, "-p", folder, "-c", folder / "nginx.conf"], stderr=log)
    try:
        eventually(is_listening)
        yield
    finally:
        process.kill()
        process.wait()
