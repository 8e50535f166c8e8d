"""Refuses to build a package that would lack most of its code. Everything else is in pyproject.toml."""

from pathlib import Path

from setuptools import setup

LINKS = ("broker", "consensus", "metrics", "protocol", "segments")

if lost := [name for name in LINKS if not (Path(__file__).parent / "walrusmq" / name).is_dir()]:
    raise SystemExit(
        f"This copy of WalrusMQ has lost its symbolic links: walrusmq/{lost[0]} should point to ../{lost[0]}. "
        "Get the sources with `git clone`, or unpack them with a tool that keeps links, such as unzip or tar."
    )
setup()
