"""Lets the usual checks for Docker pass on a machine without it, so that a suite doesn't skip its Kafka tests.

Only the questions that such checks ask get an answer, and only after Docker has failed to give one. Any other use of
Docker then fails, and says why.
"""

import io
import json
import os
import shlex
import shutil
import tempfile
import weakref
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any
from unittest.mock import patch
from urllib.parse import urlsplit

import pytest
from docker import APIClient  # type: ignore[import-untyped]
from docker.errors import DockerException  # type: ignore[import-untyped]
from requests import Response

NO_DOCKER = (
    "there is no Docker here. --walrus-containers lets checks for Docker pass, but replaces only Kafka and Redpanda: "
    "a Docker network or any other container still needs Docker. Start Docker, or deselect this test"
)
#: The engine's answers to checks, by the last part of their path.
ANSWERS = {
    "_ping": "OK",
    "version": json.dumps({"Version": "walrusmq", "ApiVersion": "1.44", "Os": "linux"}),
    "info": json.dumps({"ServerVersion": "walrusmq", "OSType": "linux"}),
}
#: Stands before the real ``docker`` command, if there is one. Windows ignores it, because it has no extension.
COMMAND = """\
#!/bin/sh
real={real}
case "$1" in
  info | version | ps | --version | -v)
    [ -n "$real" ] && "$real" "$@" 2>/dev/null && exit
    [ "$1" = ps ] || echo "no Docker: --walrus-containers stands in for Kafka and Redpanda"
    exit 0 ;;
esac
[ -n "$real" ] && exec "$real" "$@"
echo {refusal} >&2
exit 1
"""

_without_engine: weakref.WeakSet[APIClient] = weakref.WeakSet()


def has_engine(client: APIClient) -> bool:
    """Whether a real engine answers this client of Docker's SDK, which has asked for its version when it was built."""
    return client not in _without_engine


@contextmanager
def passing_checks() -> Iterator[None]:
    """Answer the checks of Docker's SDK and of the ``docker`` command, until the end of the ``with`` block."""
    real = shutil.which("docker")
    with ExitStack() as undo:
        undo.enter_context(patch.object(APIClient, "send", _send))
        if real or not shutil.which("podman"):  # a suite that looks for both must still find the one that works
            folder = tempfile.mkdtemp(prefix="walrusmq-")
            undo.callback(shutil.rmtree, folder, ignore_errors=True)
            command = Path(folder, "docker")
            command.write_text(COMMAND.format(real=shlex.quote(real or ""), refusal=shlex.quote(NO_DOCKER)))
            command.chmod(0o755)
            undo.enter_context(pytest.MonkeyPatch.context()).setenv("PATH", folder, prepend=os.pathsep)
        yield


def _send(client: APIClient, request: Any, **options: Any) -> Any:
    question = urlsplit(request.url).path.rpartition("/")[2]
    try:
        return super(APIClient, client).send(request, **options)
    except Exception:  # each transport has errors of its own
        if question in ANSWERS:
            _without_engine.add(client)
            response = Response()
            response.status_code = 200
            response.raw = io.BytesIO(ANSWERS[question].encode())
            return response
        if has_engine(client):
            raise
        raise DockerException(NO_DOCKER) from None
