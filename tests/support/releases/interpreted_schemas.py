"""The schema formats of 0.13.0, which walked a schema for each value. They are the reference for the compiled ones."""

import shutil
import subprocess
import sys
import tarfile
from importlib import import_module
from io import BytesIO
from pathlib import Path
from types import SimpleNamespace

import pytest

from walrusmq._checkout import ROOT

COMMIT = "db07ba95"
PACKAGE = "walrusmq_0_13"
PATHS = ("walrusmq/schemas", "walrusmq/runtime", "walrusmq/_extras.py", "walrusmq/_pickling.py")


def load(folder: Path) -> SimpleNamespace:
    """Import them under another name, so that one test can give the same objects to both."""
    if shutil.which("git") is None:
        pytest.skip("needs a Git clone")
    archive = subprocess.run(["git", "archive", COMMIT, *PATHS], cwd=ROOT, capture_output=True)
    if archive.returncode:
        pytest.skip(f"needs a Git clone with the commit {COMMIT}")

    with tarfile.open(fileobj=BytesIO(archive.stdout)) as sources:
        for member in filter(tarfile.TarInfo.isfile, sources):
            path = folder / member.name.replace("walrusmq", PACKAGE)
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(sources.extractfile(member).read().replace(b"walrusmq.", f"{PACKAGE}.".encode()))

    (folder / PACKAGE / "runtime/__init__.py").write_text("")  # it would install that release's import hooks
    sys.path.append(str(folder))
    try:
        return SimpleNamespace(
            AvroSchema=import_module(f"{PACKAGE}.schemas.avro").AvroSchema,
            JsonSchema=import_module(f"{PACKAGE}.schemas.json_schema").JsonSchema,
            ProtobufSchema=import_module(f"{PACKAGE}.schemas.protobuf").ProtobufSchema,
            Builder=import_module(f"{PACKAGE}.schemas.building").Builder,
        )
    finally:
        sys.path.remove(str(folder))


def outcome(call, *arguments, **options):
    """What a call of either release gives, in a form that can be compared. It tells 1 from 1.0 and from True."""
    try:
        return "value", repr(call(*arguments, **options))
    except ValueError as error:
        if type(error).__name__ not in ("DoesNotFit", "InvalidSchema"):
            raise
        return "refused", str(error)
